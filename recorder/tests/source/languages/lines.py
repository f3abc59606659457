"""File operations of many kinds. See source_languages.rs for the marks."""

import asyncio
import os
import pathlib
import shutil
import sqlite3
import threading


def plain():
    fd = os.open("plain", os.O_CREAT | os.O_WRONLY)  # => create:plain
    for _ in range(50):  # Often enough for the interpreter to specialize the call.
        os.write(fd, b"x")  # => write:plain
    os.fsync(fd)  # => fsync:plain
    os.rename("plain", "renamed")  # => renamed


def through_libraries():
    pathlib.Path("path").write_text("x")  # => path
    shutil.copyfile("path", "copy")  # => copy
    database = sqlite3.connect(":memory:")
    database.execute("vacuum into 'db'")  # => db db-journal .


def größe():
    yield os.mkdir("generator")  # => generator


async def coroutine():
    await asyncio.sleep(0)
    os.mkdir("coroutine")  # => coroutine


def first(barrier):
    barrier.wait()
    for _ in range(20):
        pathlib.Path("first").write_text("x")  # => first


def second(barrier):
    barrier.wait()
    for _ in range(20):
        pathlib.Path("second").write_text("x")  # => second


def threads():
    barrier = threading.Barrier(2)
    both = [threading.Thread(target=it, args=[barrier]) for it in (first, second)]
    for thread in both:
        thread.start()
    for thread in both:
        thread.join()


if os.fork() == 0:
    os.mkdir("child")  # => child
    os._exit(0)
os.wait()
plain()
through_libraries()
list(größe())
asyncio.run(coroutine())
threads()
# No frame of this thread is the user's.
pool = threading.Thread(target=os.mkdir, args=["unmarked"])
pool.start()
pool.join()
# Far from the previous line, which takes the long forms of the table of lines.
far = compile("pass" + "\n" * 700 + "os.mkdir('far')", __file__, "exec")  # => far=701
exec(far)  # noqa: S102
