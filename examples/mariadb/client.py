"""The workload list-append on MariaDB and Galera. Each list is a row of space-separated text."""

import json
import sys

import pymysql

APPEND = """
INSERT INTO test.lists VALUES (%s, %s)
ON DUPLICATE KEY UPDATE elements = CONCAT(elements, ' ', VALUES(elements))
"""
ABORTED = (1020, 1205, 1213)  # changed record, lock timeout, deadlock


def connect(settings):
    timeout_s = settings["timeout_ms"] / 1000
    return pymysql.connect(
        host=settings["host"],
        port=settings["port"],
        user="root",
        connect_timeout=timeout_s,
        read_timeout=timeout_s,
        autocommit=True,
    )


def query(db, statement, *arguments):
    with db.cursor() as cursor:
        cursor.execute(statement, arguments)
        return cursor.fetchall()


def transact(db, group, steps):
    try:
        db.begin()
        for step in steps:
            kind, key, element = step
            name = f"{group}:{key}"
            if kind == "append":
                query(db, APPEND, name, element)
            else:
                rows = query(db, "SELECT elements FROM test.lists WHERE name = %s", name)
                step[2] = [int(each) for row in rows for each in row[0].split()]
        db.commit()
    except pymysql.MySQLError as error:
        if error.args[0] not in ABORTED:
            raise
        db.rollback()
        return {"type": "fail", "error": "conflict"}
    return {"type": "ok", "value": [group, steps]}


for line in sys.stdin:
    request = json.loads(line)
    f, value, reply = request["f"], request["value"], {"type": "ok"}
    try:
        if f == "open":
            db = connect(value)
        elif f == "sql":
            reply["value"] = query(db, " ".join(value))
        else:
            reply = transact(db, *value)
    except pymysql.MySQLError as error:
        reply = {"error": repr(error)}
    print(json.dumps({"id": request["id"], **reply}), flush=True)
