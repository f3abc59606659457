"""Counts on a disk, and asserts through Antithesis's SDK that the count never goes back."""

import os
import time

from antithesis.assertions import always, sometimes

first, second = (os.open(f"/data/{name}", os.O_RDWR | os.O_CREAT) for name in "ab")
os.fsync(os.open("/data", os.O_RDONLY))
sizes = [os.pread(file, 1 << 20, 0).count(b"x") for file in (first, second)]
always(sizes[0] >= sizes[1], "a is not behind b", {"sizes": sizes})
sometimes(sizes[0] > 0, "a restart finds data", {})
sometimes(sizes[0] > 1000, "a gets long", {})
while True:
    os.write(first, b"x")
    if os.environ["BUG"] != "no-sync":
        os.fsync(first)
    os.write(second, b"x")
    os.fsync(second)
    time.sleep(0.1)
