"""SQLite's missing syncs on real files."""

import shutil

from real_disk import ext4
from reproduce import expect, kill_at, main, python, run, zero

COMMIT = """
import sqlite3
db = sqlite3.connect("db", isolation_level=None)
db.execute("PRAGMA journal_mode = DELETE")
db.execute("PRAGMA synchronous = FULL")
db.execute("CREATE TABLE IF NOT EXISTS t (k)")
db.execute("INSERT INTO t VALUES (1)")
"""
READ = "import sqlite3; print(sqlite3.connect('db').execute('SELECT count(*) FROM t').fetchone())"


def undone_deletion():
    """Power fails after a commit: the deletion of its journal had not reached the disk."""
    run(python(COMMIT))
    trace = ["strace", "-y", "-o", "calls", "-e", "trace=unlink,fsync,fdatasync"]
    run([*trace, *python(COMMIT)])
    expect("The last call of a commit:", ["tail", "-n", "2", "calls"], "unlink")
    # The journal as it is when it is deleted.
    kill_at("unlink", "db-journal", python(COMMIT))
    shutil.copy("db-journal", "journal")
    expect("Killed at the deletion, with 3 rows written:", python(READ), "(2,)")
    run(python(COMMIT))
    expect("The commit again:", python(READ), "(3,)")
    shutil.copy("journal", "db-journal")
    expect("The journal is back:", python(READ), "(2,)")


def zero_page():
    """PERSIST and NORMAL: power fails while the journal is synced, and a page of it is missing."""
    commit = COMMIT.replace("DELETE", "PERSIST").replace("FULL", "NORMAL")
    run(python(commit))
    kill_at("pwrite64", "db", python(commit))
    expect("Killed when the journal is synced:", python(READ), "(1,)")
    run(["rm", "db", "db-journal"])
    run(python(commit))
    kill_at("pwrite64", "db", python(commit))
    zero("db-journal", 516, 516 + 4096)
    expect("The first page in it is zeros:", python(READ), "DatabaseError")


def failed_fsync() -> None:
    """WAL and FULL: one fsync fails, and the next process builds on its pages."""

    def commits(count: int) -> list[str]:
        opening = COMMIT.replace("DELETE", "WAL").split('db.execute("INSERT')[0]
        return python(f"""{opening}
import os
try:
    for _ in range({count}):
        db.execute("INSERT INTO t VALUES (randomblob(9000))")
    print("committed", db.execute("SELECT count(*) FROM t").fetchone(), flush=True)
except sqlite3.Error as error:
    print(error, flush=True)
os._exit(0)
""")

    with ext4() as disk:
        expect("One row:", commits(1), "committed (1,)")
        with disk.failing():
            expect("A commit whose fsync fails:", commits(1), "disk I/O error")
        expect("The next process sees that row, and commits 4 more:", commits(4), "committed (6,)")
        disk.drop_page_cache()
        expect("Without the page cache:", python(READ), "(1,)")


main(undone_deletion, zero_page, failed_fsync)
