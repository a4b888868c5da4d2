"""A durable store of sets on one node: `server.py HOST PORT BUG`, run in its data directory.

    store.wal           The writes since the last checkpoint, one JSON record per line.
    store.header        The length of the log's committed part, with a checksum.
    store.snapshot      All sets at the last checkpoint. It is written as store.snapshot.tmp.
    store.snapshot.old  The snapshot before it, for a crash between a checkpoint's two renames.

BUG is `none`, or one of these mistakes, each of which only a power failure reveals:

    unsynced-log        The log is never synced.
    early-rename        A snapshot gets its final name although its data is not synced.
    unsynced-directory  The directory is never synced.
    early-trim          The log is trimmed while the new snapshot still awaits its sync.
    unsynced-header     The header is overwritten in place, and not synced.

Two details keep the file system from hiding these bugs. A new snapshot replaces no file, because
ext4 would then write its data first. The log is trimmed in place, because the sync of a new log
would also make the earlier renames durable.
"""

from __future__ import annotations

import json
import logging
import os
import socketserver
import struct
import sys
import threading
import zlib
from pathlib import Path
from typing import Any

WAL = Path("store.wal")
HEADER = Path("store.header")
SNAPSHOT = Path("store.snapshot")
NEW_SNAPSHOT = Path("store.snapshot.tmp")
OLD_SNAPSHOT = Path("store.snapshot.old")
HEADER_FORMAT = struct.Struct("<QI")
CHECKPOINT_RECORDS = 16

log = logging.getLogger("store")


def sync_path(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def encode_header(length: int) -> bytes:
    return HEADER_FORMAT.pack(length, zlib.crc32(length.to_bytes(8, "little")))


class Store:
    """The sets and their files. `sequence` is the number of the latest write."""

    def __init__(self, bug: str) -> None:
        self.bug = bug
        self.sets: dict[str, list[int]] = {}
        self.sequence = self.wal_bytes = 0
        self.wal = os.open(WAL, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o644)
        self.header = os.open(HEADER, os.O_RDWR | os.O_CREAT, 0o644)
        if not HEADER.stat().st_size:
            self.format()
        self.sync_directory()
        if self.bug == "early-trim":
            self.resume_checkpoint()
        self.load_snapshot()
        self.replay_wal()
        log.info("recovered %d sets at write %d", len(self.sets), self.sequence)

    def format(self) -> None:
        HEADER.write_bytes(encode_header(0))
        sync_path(HEADER)

    def add(self, key: str, element: int) -> None:
        record = json.dumps([self.sequence + 1, key, element]).encode() + b"\n"
        os.write(self.wal, record)
        self.sync_wal()
        self.commit(self.wal_bytes + len(record))
        self.apply(self.sequence + 1, key, element)
        if self.sequence % CHECKPOINT_RECORDS == 0:
            self.checkpoint()

    def apply(self, sequence: int, key: str, element: int) -> None:
        self.sets.setdefault(key, []).append(element)
        self.sequence = sequence

    def commit(self, wal_bytes: int) -> None:
        # The header fits into one sector, so a crash cannot tear it.
        os.pwrite(self.header, encode_header(wal_bytes), 0)
        if self.bug != "unsynced-header":
            os.fsync(self.header)
        self.wal_bytes = wal_bytes

    def checkpoint(self) -> None:
        if self.bug == "early-trim":
            # The kernel has had time to write the previous snapshot back, so its sync is cheap.
            if NEW_SNAPSHOT.exists():
                self.install_snapshot()
            self.write_snapshot()
        else:
            self.write_snapshot()
            self.install_snapshot()
        self.trim_wal(0)
        log.info("checkpoint at write %d", self.sequence)

    def write_snapshot(self) -> None:
        NEW_SNAPSHOT.write_text(json.dumps({"sequence": self.sequence, "sets": self.sets}))

    def install_snapshot(self) -> None:
        if self.bug != "early-rename":
            sync_path(NEW_SNAPSHOT)
        if SNAPSHOT.exists():
            SNAPSHOT.replace(OLD_SNAPSHOT)
        NEW_SNAPSHOT.replace(SNAPSHOT)
        self.sync_directory()

    def trim_wal(self, length: int) -> None:
        self.commit(length)
        os.ftruncate(self.wal, length)
        self.sync_wal()

    def sync_wal(self) -> None:
        if self.bug != "unsynced-log":
            os.fdatasync(self.wal)

    def sync_directory(self) -> None:
        if self.bug != "unsynced-directory":
            sync_path(Path())

    def resume_checkpoint(self) -> None:
        try:
            json.loads(NEW_SNAPSHOT.read_bytes())
        except FileNotFoundError:
            return
        except ValueError:
            log.warning("discarding an incomplete checkpoint")
            NEW_SNAPSHOT.unlink()
        else:
            self.install_snapshot()

    def load_snapshot(self) -> None:
        for path in filter(Path.exists, (SNAPSHOT, OLD_SNAPSHOT)):
            try:
                snapshot = json.loads(path.read_bytes())
            except ValueError:
                log.exception("failed to load a snapshot")
            else:
                self.sequence, self.sets = snapshot["sequence"], snapshot["sets"]
                return

    def read_header(self) -> int:
        header = HEADER.read_bytes()
        length = int.from_bytes(header[:8], "little")
        if header != encode_header(length):
            log.error("bad checksum; assuming that nothing is committed")
            return 0
        return length

    def replay_wal(self) -> None:
        committed, records, length = self.read_header(), WAL.read_bytes(), 0
        if len(records) > committed:
            log.warning("discarding %d uncommitted bytes", len(records) - committed)
        for line in records[:committed].splitlines(keepends=True):
            if not line.endswith(b"\n"):
                break
            try:
                sequence, key, element = json.loads(line)
            except ValueError:
                break
            if sequence > self.sequence + 1:
                log.error("expected write %d, but found write %d", self.sequence + 1, sequence)
            if sequence > self.sequence:
                self.apply(sequence, key, element)
            length += len(line)
        if length < committed:
            log.error("replay stopped at byte %d of %d", length, committed)
        self.trim_wal(length)


def serve(host: str, port: str, bug: str) -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    store, lock = Store(bug), threading.Lock()

    def execute(f: str, key: int, element: int) -> Any:
        with lock:
            members = store.sets.get(str(key), [])
            if f == "read":
                return list(members)
            if f == "contains":
                return [element, element in members]
            if is_new := element not in members:
                store.add(str(key), element)
            return [element, is_new]

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            for line in self.rfile:
                self.wfile.write(json.dumps(execute(*json.loads(line))).encode() + b"\n")

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = daemon_threads = True

    log.info("listening on %s:%s", host, port)
    Server((host, int(port)), Handler).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])
