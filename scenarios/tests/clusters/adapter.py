"""An adapter for the server of toy.c. $BUG seeds a mistake."""

import os
import socket
import sys
import time

from afterimage_adapter import Fail, serve

BUG = os.environ.get("BUG")
LIST, LAST = 0, -1


class Toy:
    def __init__(self, node):
        self.node = node
        print("{a message for the log}")

    def ask(self, request):
        try:
            server = socket.create_connection((self.node, 7000), timeout=0.4)
        except OSError as error:
            raise Fail(error) from error
        if BUG == "patient":
            server.settimeout(None)
        with server:
            server.sendall(request.to_bytes(4, "little", signed=True))
            line = server.makefile("rb").readline()
        if not line.endswith(b"\n"):
            raise ConnectionError(line)
        return line.strip(b"[]\n")

    def add(self, value):
        if BUG == "no-wait" and value == 4:
            return
        self.ask(value)
        if BUG == "sleeps" and value == 9:
            time.sleep(1000)
        if BUG == "quits" and value == 9:
            sys.exit(3)
        if BUG == "denies" and value == 9:
            raise Fail("but it has happened")
        if BUG == "raises" and value == 9:
            raise ValueError("it may have happened")

    def read(self):
        return (number for number in self.ask(LIST).split(b",") if number)


serve(Toy)
