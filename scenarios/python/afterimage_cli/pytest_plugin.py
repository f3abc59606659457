"""Provides the fixture `power_cut`. pytest finds this module by its entry point."""

import pytest

from afterimage_cli import PowerCut


@pytest.fixture
def power_cut(tmp_path_factory: pytest.TempPathFactory) -> PowerCut:
    """`power_cut(workload, check)` fails the test if a power cut can make the check fail."""
    return PowerCut(tmp_path_factory.mktemp("afterimage"))
