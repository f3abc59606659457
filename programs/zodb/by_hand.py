"""ZODB's findings on real files."""

import os

from reproduce import expect, kill_at, main, python, run, zero

OPEN = """
import transaction
from ZODB import DB
from ZODB.FileStorage import FileStorage
db = DB(FileStorage("Data.fs"))
root = db.open().root()
def put(key, value):
    root[key] = value
    transaction.commit()
"""
READ = OPEN + "print(sorted(root))"


def killed_pack():
    """The process is killed between the two renames of a pack."""
    run(python(OPEN + "put('a', 'precious'); db.close()"))
    expect("Before the pack:", python(READ), "['a']")
    kill_at("rename", "Data.fs.pack", python(OPEN + "db.pack()"))
    expect("Killed before Data.fs.pack is renamed to Data.fs:", python(READ), "[]")
    run(python(OPEN + "put('b', 1); put('b', 2); db.pack()"))
    search = ["sh", "-c", "grep -l precious * || echo none"]
    expect("After the next pack, files that still have the old data:", search, "none")


def unsynced_pack():
    """Power fails after a pack: the file's name reached the disk before its content."""
    run(python(OPEN + "put('a', 1); db.pack(); db.close()"))
    os.truncate("Data.fs", 0)
    expect("The packed file is still empty:", python(READ), "[]")


def torn_transaction():
    """Power fails in a commit: the first sector has its status byte, the second is missing."""
    run(python(OPEN + "put('a', 1); db.close()"))
    size = os.path.getsize("Data.fs")
    kill_at("fsync", "Data.fs", python(OPEN + "put('b', 'x' * 2000)"))
    expect("Killed in the fsync of a commit:", python(READ), "['a', 'b']")
    os.remove("Data.fs.index")
    zero("Data.fs", (size // 512 + 1) * 512, os.path.getsize("Data.fs"))
    expect("The second sector of it is missing:", python(READ), "CorruptedTransactionError")


def failed_rename() -> None:
    """The second rename of a pack returns an error."""
    run(python(OPEN + "put('a', 1); put('a', 2); db.close()"))
    failing = ["strace", "-f", "-qq", "-o", os.devnull, "-e", "inject=rename:error=EIO"]
    failing += ["-P", os.path.abspath("Data.fs.pack")]
    expect("The pack:", [*failing, *python(OPEN + "db.pack()")], "Input/output error")
    expect("The next start:", python(READ), "[]")


main(killed_pack, unsynced_pack, torn_transaction, failed_rename)
