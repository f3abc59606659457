"""Two nodes that each take elements, and their adapter. The argument says how a node gets the other's."""

import socket
import sys
import threading
import time


def ask(node, text):
    with socket.create_connection((node, 7000), 1) as link:
        link.sendall(text.encode() + b" ")
        return link.makefile("rb").read().split()


class Set:
    def __init__(self, node):
        self.node = node

    def add(self, value):
        ask(self.node, str(value))

    def read(self):
        return ask(self.node, "")


def fetch(mode, elements):
    time.sleep(8)
    elements.update(ask("n2" if socket.gethostname() == "n1" else "n1", ""))
    if mode == "drops":
        elements.discard(b"3")


def run_server(mode):
    elements = set()
    listener = socket.create_server(("", 7000))
    if mode != "never":
        threading.Thread(target=fetch, args=(mode, elements)).start()
    while True:
        with listener.accept()[0] as link:
            elements.update(link.recv(99).split())
            link.sendall(b" ".join(sorted(elements)))


if sys.argv[1] == "adapter":
    from afterimage_adapter import serve

    serve(Set)
else:
    run_server(sys.argv[1])
