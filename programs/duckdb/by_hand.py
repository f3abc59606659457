"""DuckDB's findings on real files."""

import os
import shutil

import duckdb

from reproduce import expect, kill_at, main, python, run, zero

READ = "import duckdb; print(duckdb.connect({!r}).execute('SELECT count(*) FROM t').fetchall())"


def torn_log():
    """Power fails while a transaction is written to the log: its length is there, its end not."""
    run(
        python(
            "import duckdb, os; db = duckdb.connect('db'); db.execute('CREATE TABLE t (k INT)');"
            "db.execute('CHECKPOINT'); db.execute('INSERT INTO t VALUES (1)');"
            "db.execute('INSERT INTO t SELECT range FROM range(300)'); os._exit(0)"
        )
    )
    size = os.path.getsize("db.wal")
    for copy in ("short", "zeros"):
        shutil.copy("db", copy)
        shutil.copy("db.wal", f"{copy}.wal")
    os.truncate("short.wal", size - 100)
    zero("zeros.wal", size - 100, size)
    expect("The log is whole:", python(READ.format("db")), "[(301,)]")
    expect("The log is 100 bytes short:", python(READ.format("short")), "[(1,)]")
    expect("Its last 100 bytes are zeros:", python(READ.format("zeros")), "Corrupt WAL file")


def torn_checkpoint():
    """Power fails while a checkpoint writes the block that has the metadata in use, too."""
    start = 12288
    db = duckdb.connect("db")
    db.execute("CREATE TABLE t (k INT)")
    db.execute("INSERT INTO t VALUES (1)")
    db.close()
    db = duckdb.connect("db")
    db.execute("INSERT INTO t VALUES (2)")
    for copy in ("old", "torn"):
        shutil.copy("db", copy)
        shutil.copy("db.wal", f"{copy}.wal")
    db.execute("CHECKPOINT")
    with open("db", "rb") as file:
        file.seek(start)
        first_page = file.read(4096)
    db.close()
    with open("torn", "r+b") as file:
        file.seek(start)
        file.write(first_page)
    expect("Before the checkpoint's first write:", python(READ.format("old")), "[(2,)]")
    expect(
        "One page of block 0 is written, 63 are not:",
        python(READ.format("torn")),
        "Corrupt database file",
    )


def empty_file():
    """The process is killed between creating the file and its first write."""
    connect = "import duckdb; duckdb.connect('db')"
    kill_at("pwrite64", "db", python(connect))
    expect("Killed while the database is created:", python(connect), "not a valid DuckDB database")


def torn_header():
    """Power fails before a new file's first sync: its third page is there, but has zeros."""
    connect = "import duckdb; duckdb.connect('db')"
    kill_at("fsync,fdatasync", "db", python(connect))
    zero("db", 8192, 12288)
    expect("The last header of a new database is zeros:", python(connect), "stored checksum 0")


main(torn_log, torn_checkpoint, empty_file, torn_header)
