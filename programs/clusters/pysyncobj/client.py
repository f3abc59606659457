"""A client for server.py.

client.py add NODE,...      adds elements to the set, with one thread for each node
client.py read NODE,...     reads the set through the first node that answers
client.py leader NODE,...   keeps printing the nodes that say they lead
"""

import itertools
import json
import socket
import sys
import threading
import time

PORT = 7000
# Longer than the server waits for a commit.
TIMEOUT_S = 20
LEADS_TIMEOUT_S = 0.5
PAUSE_S = 0.02
RETRY_S = 0.2


class UnknownOutcome(Exception):
    pass


def call(node: str, request: str, timeout_s: float = TIMEOUT_S) -> object:
    try:
        with socket.create_connection((node, PORT), timeout_s) as connection:
            connection.sendall(f"{request}\n".encode())
            line = connection.makefile().readline()
    except OSError as error:
        raise UnknownOutcome(error) from error
    if not line.endswith("\n"):
        raise UnknownOutcome("the connection is closed")
    answer = json.loads(line)
    if "error" in answer:
        raise UnknownOutcome(f"error {answer['error']}")
    return answer["result"]


def record(process: int, kind: str, f: str, value: object) -> None:
    entry = {"process": process, "type": kind, "f": f, "value": value}
    sys.stdout.write(json.dumps(entry) + "\n")
    sys.stdout.flush()


def add_through_one_node(process: int, nodes: list[str]) -> None:
    for element in itertools.count(process, len(nodes)):
        record(process, "invoke", "add", element)
        try:
            call(nodes[process], f"add {element}")
        except UnknownOutcome as error:
            sys.stderr.write(f"add {element} at {nodes[process]}: {error}\n")
            record(process, "info", "add", element)
            time.sleep(RETRY_S)
        else:
            record(process, "ok", "add", element)
            time.sleep(PAUSE_S)


def add(nodes: list[str]) -> None:
    for process in range(len(nodes)):
        threading.Thread(target=add_through_one_node, args=(process, nodes)).start()


def read(nodes: list[str]) -> None:
    record(0, "invoke", "read", None)
    for node in itertools.cycle(nodes):
        try:
            elements = call(node, "read")
        except UnknownOutcome as error:
            sys.stderr.write(f"read at {node}: {error}\n")
            time.sleep(RETRY_S)
        else:
            record(0, "ok", "read", elements)
            return


def leader(nodes: list[str]) -> None:
    for node in itertools.cycle(nodes):
        try:
            if call(node, "leads", LEADS_TIMEOUT_S):
                print(node, flush=True)
        except UnknownOutcome as error:
            sys.stderr.write(f"leads at {node}: {error}\n")
        time.sleep(RETRY_S)


if __name__ == "__main__":
    actions = {"add": add, "read": read, "leader": leader}
    if len(sys.argv) != 3 or sys.argv[1] not in actions:
        sys.exit(__doc__)
    actions[sys.argv[1]](sys.argv[2].split(","))
