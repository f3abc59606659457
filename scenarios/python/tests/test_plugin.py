"""Tests of the installed wheel's fixture. `.ci/wheel` runs them."""

import functools
import os
import re

import pytest

print("printed by the import, and no acknowledgement")


def save(directory, sync=False):
    with open(directory / "note.tmp", "w") as file:
        file.write("milk")
        file.flush()
        if sync:
            os.fsync(file.fileno())
    os.rename("note.tmp", "note.txt")
    if sync:
        os.fsync(os.open(directory, os.O_RDONLY))
    print("saved")


save_durably = functools.partial(save, sync=True)


def check(directory, printed):
    print("printed by the check, and no answer")
    if printed:
        assert printed == ["saved"]
        assert (directory / "note.txt").read_text() == "milk"


def test_a_missing_sync_fails_with_its_line(power_cut, monkeypatch):
    monkeypatch.setenv("PYTHONOPTIMIZE", "1")
    with pytest.raises(AssertionError) as failure:
        power_cut(save, check)
    report = " ".join(str(failure.value).split())
    assert "fsync note.tmp" in report
    assert f"test_plugin.py:{save.__code__.co_firstlineno + 3} in save" in report
    assert re.search(r"AssertionError: assert \(directory / .*read_text", report)


def test_a_durable_workload_passes(power_cut):
    report = power_cut(save_durably, check, "--profile", "xfs")
    assert report["profile"] == "xfs"
    assert report["coverage"]["acknowledgements"] == 1
    assert report["coverage"]["acknowledgements_tested"] == 1


def ignores_the_files(directory, printed):
    pass


def test_a_blind_check_fails_even_if_the_search_may_be_incomplete(power_cut):
    with pytest.raises(AssertionError, match=r"never\s+opened"):
        power_cut(save, ignores_the_files, require_complete=False)


def returns_false(directory, printed):
    return False


def raises(directory):
    save_durably(directory)
    raise RuntimeError("the workload is broken")


def does_nothing(directory):
    pass


@pytest.mark.parametrize(
    ("workload", "check", "says"),
    [
        (save_durably, returns_false, r"returned\s+a\s+bool"),
        (raises, check, "the workload is broken"),
        (does_nothing, check, "no file"),
    ],
)
def test_a_test_of_nothing_fails(power_cut, workload, check, says):
    with pytest.raises(AssertionError, match=says):
        power_cut(workload, check)


def test_a_local_function_is_refused(power_cut):
    with pytest.raises(TypeError, match="the check .* top-level function"):
        power_cut(save, lambda directory, printed: None)
