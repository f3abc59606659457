# check.py
import sys
from pathlib import Path

NOTES = ["buy milk", "call home", "water the plants"]

directory, acks = sys.argv[1:]
saved = Path(acks).read_text().splitlines()
if saved:
    note = Path(directory, "note.txt").read_text()
    # The next one may have been saved, too, and not been printed yet.
    if note not in NOTES[len(saved) - 1:]:
        sys.exit(f"{saved[-1]!r} was saved, and the file has {note!r}")
