"""Stands for the `harness` command in a shell, and has the warm process of `warm.py` execute it.

python -IS warm_client.py FOLDER_OF_WARM_PROCESS_PY DESCRIPTOR ARGUMENT…
"""

import _socket
import importlib
import os
import sys

if __name__ == "__main__":
    folder, descriptor, *arguments = sys.argv[1:]
    sys.path.append(folder)
    warm_process = importlib.import_module("warm_process")
    argv = [sys.executable, "-P", "-m", "harness", *arguments]
    requests = _socket.socket(fileno=int(descriptor))
    with warm_process.forked(requests, argv, ".", os.environ, (1, 2, 0)) as replies:
        assert replies is not None, "the warm process failed"
        code = warm_process.exit_code(replies)
    sys.exit(code if code >= 0 else 128 - code)
