"""`_child.py workload|check FILE` runs a function that `_power_cut.py` has pickled."""

from __future__ import annotations

import importlib.util
import io
import os
import pickle
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any


class Unpickler(pickle.Unpickler):
    """Takes each module from the file that it came from in the test's process."""

    def __init__(self, pickled: bytes, files: dict[str, str | None]) -> None:
        super().__init__(io.BytesIO(pickled))
        self.files = files

    def find_class(self, module: str, name: str) -> Any:
        file = self.files.get(module)
        if file and module not in sys.modules and origin(module) != file:
            spec = importlib.util.spec_from_file_location(module, file)
            if spec and spec.loader:
                sys.modules[module] = importlib.util.module_from_spec(spec)
                spec.loader.exec_module(sys.modules[module])
        if module in sys.modules and "." not in name:
            return getattr(sys.modules[module], name)  # Its package may not be importable.
        return super().find_class(module, name)


def origin(module: str) -> str | None:
    try:
        spec = importlib.util.find_spec(module)
    except ImportError:
        return None
    return spec.origin if spec else None


def load(path: str) -> Callable[..., object]:
    directory, sys.path[:], files, pickled = pickle.loads(Path(path).read_bytes())
    os.chdir(directory)
    sys.path[:] = map(os.path.abspath, sys.path)
    function: Callable[..., object] = Unpickler(pickled, files).load()
    return function


def call(function: Callable[..., object], directory: Path, *arguments: object) -> None:
    os.chdir(directory)
    try:
        result = function(directory, *arguments)
    finally:
        os.chdir("/")
    # A coroutine or a generator has not run, and `False` was meant as a failure.
    if result is not None:
        raise TypeError(f"it must return None or raise, but returned a {type(result).__name__}")


def describe(error: BaseException) -> str:
    """One line. A bare `assert` has no message here, so its source stands for one."""
    message = str(error) or traceback.extract_tb(error.__traceback__)[-1].line or ""
    return " ".join(f"{type(error).__name__}: {message}".split())


def serve(check: Callable[..., object], output: int) -> None:
    """The protocol of `--server`."""
    with open(os.dup(0), "rb") as questions, open(output, "wb") as answers:
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        for question in questions:
            directory, acks = (Path(os.fsdecode(it)) for it in question[:-1].split(b"\t"))
            printed = acks.read_bytes().decode(errors="replace").split("\n")[:-1]
            try:
                call(check, directory, printed)
                answer = "ok"
            except BaseException as error:  # noqa: BLE001  `pytest.fail` raises no `Exception`.
                answer = describe(error)
            answers.write(answer.encode(errors="replace") + b"\n")
            answers.flush()


def main(role: str, path: str) -> None:
    directory = Path.cwd()
    # What an import or the check prints is neither an acknowledgement nor an answer.
    output = os.dup(1)
    os.dup2(2, 1)
    function = load(path)
    if role == "check":
        serve(function, output)
    else:
        sys.stdout.flush()
        os.dup2(output, 1)
        os.close(output)
        call(function, directory)


if __name__ == "__main__":
    main(*sys.argv[1:])
