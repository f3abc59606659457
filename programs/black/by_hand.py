"""Black on a real ext4 that is full."""

import sys
from pathlib import Path

from real_disk import ext4, fill
from reproduce import expect

BLACK = [sys.executable, "-m", "black", "--no-cache", "main.py"]


def full_disk() -> None:
    """The file takes one block, and its formatted text needs two."""
    with ext4():
        Path("main.py").write_text("x=1\n" * 1000 + "last=1\n", encoding="utf-8")
        fill(Path("filler"))
        expect("Formatting on a full disk:", BLACK, "No space left on device")
        expect("Lines with the last statement:", ["grep", "-c", "last", "main.py"], "0")


full_disk()
