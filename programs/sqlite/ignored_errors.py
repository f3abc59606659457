"""Confirms the findings of README.md on real files, with strace's fault injection.

python3 ignored_errors.py [SQLITE3]
"""

import subprocess
import sys
import tempfile
from pathlib import Path

SQLITE = sys.argv[1] if len(sys.argv) > 1 else "sqlite3"
CREATE = "create table t (k); insert into t values (1)"
SYNCS = "fsync,fdatasync"


def query(db: Path, sql: str) -> str:
    return subprocess.check_output([SQLITE, db, sql], text=True).strip()


def traced(db: Path, sql: str, path: Path, inject: str = "", status: int = 0) -> str:
    """Returns the system calls on `path`, to which alone the fault applies."""
    options = ["-P", str(path), *(["--inject", inject] if inject else [])]
    command = ["strace", *options, SQLITE, str(db), f"pragma synchronous = extra; {sql}"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == status, done
    assert not inject or status != 0 or "INJECTED" in done.stderr, done
    return done.stderr


def leave_journal(db: Path, sql: str) -> Path:
    journal = db.with_name("db-journal")
    traced(db, sql, journal, "/^unlink:error=EIO:signal=KILL", status=-9)
    return journal


def failed_open_of_the_directory(db: Path) -> str:
    assert "sync(" in traced(db, CREATE, db.parent)
    assert "sync(" not in traced(db, "insert into t values (2)", db.parent, "/^open:error=EIO")
    return "the commit succeeds without a sync of the directory"


def failed_stat_of_a_hot_journal(db: Path) -> str:
    journal = leave_journal(db, "pragma journal_mode = wal")
    traced(db, CREATE, journal, "/stat:error=EIO")
    assert query(db, "select count(*) from sqlite_master") == "0"
    return "the commit succeeds, and the next start has no table"


def bytes_of_a_deleted_journal(db: Path) -> str:
    query(db, CREATE)
    journal = leave_journal(db, "insert into t values (2)")
    deleted = journal.read_bytes()
    journal.unlink()
    assert query(db, "select count(*) from t") == "2"
    journal.write_bytes(deleted)
    assert query(db, "select count(*) from t") == "1"
    return "a committed row is rolled back"


def failed_sync_of_the_directory(db: Path) -> str:
    query(db, "pragma journal_mode = wal")
    traced(db, CREATE, db.parent, f"{SYNCS}:error=EIO")
    return "the commit to a new WAL succeeds"


print("SQLite", query(Path(":memory:"), "select sqlite_version()"))
for case in [
    failed_open_of_the_directory,
    failed_stat_of_a_hot_journal,
    bytes_of_a_deleted_journal,
    failed_sync_of_the_directory,
]:
    with tempfile.TemporaryDirectory() as name:
        print(f"{case.__name__.replace('_', ' ')}: {case(Path(name).resolve() / 'db')}")
