"""Runs `afterimage test` on two Python functions. `_child.py` calls them in new processes."""

from __future__ import annotations

import importlib.metadata
import json
import os
import pickle
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

Workload = Callable[[Path], None]
"""Changes the files in a directory, and prints a line whenever something is durable."""

Check = Callable[[Path, list[str]], None]
"""Gets the files after a crash and the lines printed before it. Raises if they are wrong."""


class PowerCut:
    """The type of the fixture `power_cut`."""

    def __init__(self, scratch: Path) -> None:
        self._scratch = scratch

    def __call__(
        self, workload: Workload, check: Check, *options: str, require_complete: bool = True
    ) -> dict[str, Any]:
        """Records `workload`, and runs `check` on the states that a power cut can leave.

        `options` are those of `afterimage test`. Returns the JSON report. Raises `AssertionError`
        with the text report if the check fails, if it could not have seen a loss, or if the search
        is incomplete and `require_complete` is set.
        """
        __tracebackhide__ = True
        scratch = Path(tempfile.mkdtemp(dir=self._scratch))
        report = scratch / "report.json"
        server = shlex.join(_child("check", check, scratch))
        command = [_binary(), "test", "--json", str(report), "--server", server, *options]
        if require_complete:
            command.append("--require-complete")
        done = subprocess.run(
            [*command, "--", *_child("workload", workload, scratch)],
            check=False,
            # A failure leaves its recording there.
            cwd=scratch,
            # With this variable the check's `assert` statements would not run.
            env={name: value for name, value in os.environ.items() if name != "PYTHONOPTIMIZE"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
        )
        if done.returncode != 0:
            raise AssertionError(f"{done.stdout}{done.stderr}\nafterimage ran in {scratch}")
        print(done.stdout, end="")
        print(done.stderr, end="", file=sys.stderr)
        result: dict[str, Any] = json.loads(report.read_bytes())
        return result


def _child(role: str, function: Callable[..., None], scratch: Path) -> list[str]:
    """The command that calls `function` in a new process."""
    __tracebackhide__ = True
    try:
        pickled = pickle.dumps(function)
    except (pickle.PicklingError, AttributeError, TypeError) as error:
        raise TypeError(
            f"the {role} runs in another process, so it must be a module's top-level function, "
            f"or a functools.partial of one with picklable arguments: {error}"
        ) from None
    # pytest can import a test module that is not on the path. `vars` triggers no lazy import.
    modules = [(name, it) for name, it in sys.modules.copy().items() if type(it) is type(sys)]
    files = {name: vars(module).get("__file__") for name, module in modules}
    path = scratch / f"{role}.pickle"
    path.write_bytes(pickle.dumps((os.getcwd(), sys.path, files, pickled)))
    return [sys.executable, str(Path(__file__).with_name("_child.py")), role, str(path)]


def _binary() -> str:
    """The command of this wheel. Its directory need not be on the PATH."""
    for file in importlib.metadata.files("afterimage-cli") or []:
        if file.name == "afterimage":
            return str(file.locate())
    raise FileNotFoundError("the installation of afterimage-cli has no `afterimage` command")
