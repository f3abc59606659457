"""A store for each model, whose log is in /data, and its adapter. $BUG seeds a mistake."""

import json
import os
import socket
import sys

BUG = os.environ.get("BUG")


def apply(data, f, *args):
    if f == "txn":
        lists = [data.setdefault(key, []) for _, key, _ in args[0]]
        return [
            [op, key, list(old) if op == "r" else old.append(value) or value]
            for (op, key, value), old in zip(args[0], lists)
        ]
    if f in ("write", "put"):
        data[args[0]] = args[1]
    elif f == "append":
        data[args[0]] = data.get(args[0], "") + args[1]
    elif f == "cas":
        holds = data.get(args[0]) == args[1]
        data.update({args[0]: args[2]} if holds else {})
        return holds
    elif f in ("add", "enqueue"):
        data.setdefault("all", []).append(args[0])
    elif f == "dequeue":
        return data["all"].pop(0) if data.get("all") else None
    elif f == "drain":
        return data.pop("all", [])
    else:
        return data.get(args[0]) if args else data.get("all", [])
    return None


class Remote:
    def __init__(self, node):
        self.server = socket.create_connection((node, 7000), timeout=1).makefile("rw")

    def __getattr__(self, f):
        def call(*args):
            print(json.dumps([f, *args]), file=self.server, flush=True)
            return json.loads(self.server.readline())

        return call


def run_server():
    import selectors

    data = {}
    log = os.open("/data/log", os.O_RDWR | os.O_CREAT | os.O_APPEND)
    os.fsync(os.open("/data", os.O_RDONLY))
    for line in os.read(log, 1 << 20).splitlines():
        apply(data, *json.loads(line))
    listener, ready = socket.create_server(("", 7000)), selectors.DefaultSelector()
    ready.register(listener, selectors.EVENT_READ)
    while True:
        for key, _ in ready.select():
            if key.fileobj is listener:
                ready.register(listener.accept()[0], selectors.EVENT_READ)
                continue
            line = key.fileobj.recv(4096)
            if not line:
                ready.unregister(key.fileobj)
                continue
            os.write(log, line)
            if BUG != "no-sync":
                os.fsync(log)
            key.fileobj.sendall(json.dumps(apply(data, *json.loads(line))).encode() + b"\n")


if sys.argv[1] == "server":
    run_server()
else:
    from afterimage_adapter import serve

    serve(Remote)
