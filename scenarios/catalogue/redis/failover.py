"""A set in the Redis server that the sentinels name as the master."""

from afterimage_adapter import Fail, serve
from redis.sentinel import MasterNotFoundError, Sentinel

SENTINELS = [(host, 26379) for host in ("n4", "n5", "n6")]


class Failover:
    def __init__(self, node: str) -> None:
        self.sentinel = Sentinel(SENTINELS, socket_timeout=1)
        # The library asks the sentinels whenever it connects, and does not repeat a command.
        self.master = self.sentinel.master_for("main")

    def add(self, value: int) -> None:
        try:
            self.master.sadd("elements", value)
        except MasterNotFoundError as error:
            raise Fail from error

    def read(self) -> set[bytes]:
        # During a failover, the deposed master may still have elements that it is about to discard.
        states = [each.sentinel_master("main") for each in self.sentinel.sentinels]  # type: ignore[no-untyped-call]
        views = {(state["ip"], state["flags"]) for state in states}
        master = self.sentinel.master_for("main")
        if views != {(states[0]["ip"], "master")} or master.info()["role"] != "master":
            raise Fail(f"the sentinels have not settled: {sorted(views)}")
        return master.smembers("elements")


serve(Failover)
