# test_notes.py
from pathlib import Path
from afterimage_cli import PowerCut

def save(directory: Path) -> None:
    (directory / "note.txt").write_text("buy milk")
    print("saved")

def check(directory: Path, printed: list[str]) -> None:
    if printed:
        assert (directory / "note.txt").read_text() == "buy milk"

def test_save(power_cut: PowerCut) -> None:
    power_cut(save, check)
