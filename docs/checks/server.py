# A check for `afterimage test --server`. Replace `check` with your own rules.
import sys
from pathlib import Path

def check(directory: Path, acks: list[str]) -> None:
    for name in acks:
        if (directory / name).read_text() != name:
            raise ValueError(f"{name} is damaged")

for line in sys.stdin:
    directory, acks = map(Path, line.rstrip("\n").split("\t"))
    try:
        check(directory, acks.read_text().split("\n")[:-1])
        print("ok", flush=True)
    except Exception as error:
        print(f"{type(error).__name__}: {error}".replace("\n", " "), flush=True)
