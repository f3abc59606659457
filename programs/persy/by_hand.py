"""persy's finding on real files."""

import os

from reproduce import binary, check, directory, expect, kill_at, main, run

# This sync ends transaction 8, which makes the file longer.
GROWING_SYNC = 14
ACKNOWLEDGED = 7


def kill_at_sync(number: int) -> None:
    run(binary("case-persy", "run", 0))
    kill_at("fsync", None, binary("case-persy", "run", ACKNOWLEDGED + 1), when=number)


def lost_growth() -> None:
    """The writes within the file reach the disk, and its new length does not."""
    with directory():
        kill_at_sync(GROWING_SYNC - 1)
        synced_length = os.path.getsize("db")
    kill_at_sync(GROWING_SYNC)
    expect("Killed before the sync:", check("case-persy", ACKNOWLEDGED), "ok")
    os.truncate("db", synced_length)
    expect("With its old length:", check("case-persy", ACKNOWLEDGED), "failed to fill whole buffer")


main(lost_growth)
