"""The `afterimage` command, and the pytest fixture `power_cut`."""

from afterimage_cli._power_cut import Check, PowerCut, Workload

__all__ = ["Check", "PowerCut", "Workload"]
