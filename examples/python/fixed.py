# fixed.py
import os

NOTES = ["buy milk", "call home", "water the plants"]

def save(note: str) -> None:
    with open("note.tmp", "w") as file:
        file.write(note)
        file.flush()
        os.fsync(file.fileno())
    os.rename("note.tmp", "note.txt")
    directory = os.open(".", os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)

for note in NOTES:
    save(note)
    print(note)
