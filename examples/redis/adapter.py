import redis
from afterimage_adapter import serve


class Numbers:
    def __init__(self, node: str) -> None:
        self.server = redis.Redis(node, socket_timeout=1)

    def add(self, value: int) -> None:
        self.server.sadd("numbers", value)

    def read(self) -> set[bytes]:
        return self.server.smembers("numbers")


serve(Numbers)
