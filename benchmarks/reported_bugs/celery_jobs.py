"""A Celery producer, which starts a worker in a second process."""

import itertools
import os
import subprocess
import sys
import time

from celery import Celery  # type: ignore[import-not-found]

app = Celery("mail", broker=os.environ["REDIS_URL"])


def send_mail(number: int) -> None:
    print("done", number)


send = app.task(name="send")(send_mail)

if sys.argv[1:] == ["worker"]:
    app.worker_main(["worker", "--concurrency", "1"])
else:
    subprocess.Popen([sys.executable, __file__, "worker"])
    for number in itertools.count():
        try:
            send.delay(number)
        except Exception as error:
            print("producer:", error, flush=True)
        time.sleep(0.2)
