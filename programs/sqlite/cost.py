"""What it costs to record 200 transactions of SQLite: `python3 cost.py AFTERIMAGE..`.

Each client runs on tmpfs, on the disk of the current directory, and under `afterimage record`, in
turns. A time is that of the whole command, from its start until the recording is saved.
"""

import os
import statistics
import subprocess
import sys
import tempfile
import time

TRANSACTIONS = 200
ROUNDS = 11

PYTHON = """
import sqlite3, sys
db = sqlite3.connect("db", isolation_level=None)
for statement in sys.stdin:
    for row in db.execute(statement):
        print(*row, flush=True)
db.close()
"""
# Without `site`, Python starts as fast as it can. A slow start would flatter the ratio.
CLIENTS = {"sqlite3": ["sqlite3", "db"], "python3": [sys.executable, "-S", "-c", PYTHON]}


def statements(mode):
    yield f"PRAGMA journal_mode = {mode};\n"
    yield "CREATE TABLE t (k INTEGER PRIMARY KEY, v TEXT);\n"
    for key in range(TRANSACTIONS):
        yield f"INSERT INTO t VALUES ({key}, printf('%0{20 + key * 137 % 900}d', {key}));\n"
        yield f"SELECT {key};\n"


def milliseconds(command, parent, mode):
    """Runs the command in a new directory below `parent`."""
    with tempfile.TemporaryDirectory(dir=parent) as empty, tempfile.TemporaryFile("w+") as script:
        script.writelines(statements(mode))
        script.seek(0)
        quiet = subprocess.DEVNULL
        began = time.perf_counter()
        subprocess.run(command, cwd=empty, stdin=script, stdout=quiet, stderr=quiet, check=True)
        return (time.perf_counter() - began) * 1000


def main(tools):
    print("| client | journal | tmpfs | disk |" + " FUSE | ptrace |" * len(tools))
    print("|---" * (4 + 2 * len(tools)) + "|")
    for name, client in CLIENTS.items():
        runs = [(client, "/dev/shm"), (client, ".")]
        runs += [
            ([tool, "record", "--recorder", recorder, "-o", "run.rec", "--", *client], "/dev/shm")
            for tool in tools
            for recorder in ("fuse", "ptrace")
        ]
        for mode in ("DELETE", "WAL"):
            rounds = [[milliseconds(*run, mode) for run in runs] for _ in range(ROUNDS)]
            tmpfs, *others = map(statistics.median, zip(*rounds))
            cells = [f"{other:.0f} ms, {other / tmpfs:.1f} times" for other in others]
            print(f"| {name} | {mode} | {tmpfs:.0f} ms | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main([os.path.abspath(tool) for tool in sys.argv[1:]] or sys.exit(__doc__))
