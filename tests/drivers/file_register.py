"""A driver that keeps one register in a file. A JSON file next to it makes writes misbehave."""

import json
import sys
import time
from pathlib import Path

register = Path(sys.argv[1])
for line in sys.stdin:
    request = json.loads(line)
    reply = {"id": request["id"], "type": "ok", "value": request["value"]}
    if request["f"] == "read":
        reply["value"] = [0, int(register.read_text())]
    elif request["f"] == "write":
        register.write_text(str(request["value"][1]))
        behaviour = json.loads(register.with_suffix(".json").read_text())
        if "exit" in behaviour:
            sys.exit(behaviour["exit"])
        if "print" in behaviour:
            print(behaviour["print"], flush=True)
        time.sleep(behaviour.get("sleep", 0))
        if "reply" in behaviour:
            reply = {"id": request["id"], **behaviour["reply"]}
    print(json.dumps(reply), flush=True)
