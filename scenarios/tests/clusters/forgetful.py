"""n1 keeps registers, and n2 passes requests on. After a restart, n2 fails the old keys.

With the argument `late`, it does so only for 3 s.
"""

import os
import socket
import sys
import time


def ask(node, text):
    with socket.create_connection((node, 7000), 1) as link:
        link.sendall(text.encode())
        answer = link.recv(9999).decode()
    if not answer:
        raise ConnectionError("no answer")
    return answer


class Registers:
    def __init__(self, node):
        self.node = node

    def write(self, key, value):
        ask(self.node, f"{key} {value}")

    def read(self, key):
        return ask(self.node, key).strip() or None


def run_server(mode):
    is_restarted = os.path.exists("/data/started")
    open("/data/started", "w").close()
    forgotten = ask("n1", "keys").split() if is_restarted else []
    values, started = {}, time.monotonic()
    listener = socket.create_server(("", 7000))
    while True:
        with listener.accept()[0] as link:
            text = link.recv(99).decode()
            key, *value = text.split()
            if mode == "store":
                values.update({key: value[0]} if value else {})
                answer = " ".join(values) if key == "keys" else values.get(key, " ")
                link.sendall(answer.encode())
            elif key not in forgotten or (mode == "late" and time.monotonic() > started + 3):
                link.sendall(ask("n1", text).encode())


if sys.argv[1] == "adapter":
    from afterimage_adapter import serve

    serve(Registers)
else:
    run_server(sys.argv[1])
