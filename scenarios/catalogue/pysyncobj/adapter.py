"""A set in server.py."""

import json
import socket

from afterimage_adapter import serve


class Elements:
    def __init__(self, node: str) -> None:
        self.file = socket.create_connection((node, 7000)).makefile("rw")

    def call(self, request: str) -> object:
        print(request, file=self.file, flush=True)
        answer = json.loads(self.file.readline())
        if "error" in answer:
            raise ConnectionError(f"error {answer['error']}")
        return answer["result"]

    def add(self, value: int) -> None:
        self.call(f"add {value}")

    def read(self) -> object:
        return self.call("read")


serve(Elements)
