"""Shows a finding without the tool: a real process, real files, and the state made by hand."""

import contextlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

BINARIES = Path(__file__).resolve().parent.parent / "target" / "programs" / "debug"


@contextlib.contextmanager
def directory():
    """A new directory, to work in."""
    before = os.getcwd()
    with tempfile.TemporaryDirectory() as path:
        os.chdir(path)
        yield
        os.chdir(before)


def python(code):
    """The command that runs this code in a process of its own."""
    return [sys.executable, "-c", code]


def binary(name, *args):
    """The command that runs one of the Rust cases."""
    return [str(BINARIES / name), *map(str, args)]


def check(name, promised):
    """The command that checks a copy of this directory: a check writes, too."""
    script = 'copy=$(mktemp -d); cp -r . "$copy"; "$0" check "$copy" "$1"; rm -r "$copy"'
    return ["sh", "-c", script, *binary(name, promised)]


def run(command):
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False)


def kill_at(call, path, command, when=1):
    """Kills the command when it begins this system call (on `path`, if given)."""
    inject = f"inject={call}:signal=SIGKILL:when={when}"
    only = ["-P", os.path.abspath(path)] if path else []
    trace = ["strace", "-f", "-qq", "-o", os.devnull, *only, "-e", inject]
    ran = subprocess.run([*trace, *command], stdout=subprocess.DEVNULL, check=False)
    if ran.returncode not in (-9, 137):
        sys.exit(f"it was not killed: it does not make {when} calls of {call}")


def zero(path, start, end):
    """These bytes never reached the disk; the file's length did."""
    with open(path, "r+b") as file:
        file.seek(start)
        file.write(bytes(end - start))


def expect(state: str, command: list[str], text: str) -> None:
    """The command says this in that state, or the finding is gone."""
    lines = run(command).stdout.decode(errors="replace").strip().splitlines()
    said = next((line for line in reversed(lines) if text in line), None)
    print(f"{state}\n    {said or ' / '.join(lines[-3:])}")
    if said is None:
        sys.exit(f"    expected: {text}")


def main(*findings):
    """Each in a directory of its own."""
    for finding in findings:
        with directory():
            finding()
