# notes.py
import os

NOTES = ["buy milk", "call home", "water the plants"]

def save(note: str) -> None:
    with open("note.tmp", "w") as file:
        file.write(note)
    os.rename("note.tmp", "note.txt")

for note in NOTES:
    save(note)
    print(note)
