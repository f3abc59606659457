"""A replicated set on PySyncObj, with a journal and dumps.

server.py NAME NODE,... DIRECTORY

A request is one of the lines `add NUMBER`, `read` and `leads`. Its answer is a line of JSON,
`{"result": ...}` or `{"error": ...}`.
"""

import json
import socketserver
import sys

import pysyncobj  # type: ignore[import-not-found]

RAFT_PORT = 4321
CLIENT_PORT = 7000
# Longer than a pause, so that the node then answers the requests that have waited.
TIMEOUT_S = 15
# The defaults are 5,000 entries and 64 KiB, which a run of some seconds does not reach.
ENTRIES_BETWEEN_DUMPS = 25
DUMP_CHUNK_BYTES = 64


class Elements(pysyncobj.SyncObjConsumer):  # type: ignore[misc]
    def __init__(self) -> None:
        super().__init__()
        self.elements: set[int] = set()

    @pysyncobj.replicated  # type: ignore[untyped-decorator]
    def add(self, element: int) -> None:
        self.elements.add(element)

    # A read goes through the log too, because the local copy may be stale.
    @pysyncobj.replicated  # type: ignore[untyped-decorator]
    def read(self) -> list[int]:
        return sorted(self.elements)


def serve(name: str, nodes: list[str], directory: str) -> None:
    config = pysyncobj.SyncObjConf(
        bindAddress=f"{name}:{RAFT_PORT}",
        journalFile=f"{directory}/journal",
        fullDumpFile=f"{directory}/dump",
        logCompactionMinEntries=ENTRIES_BETWEEN_DUMPS,
        logCompactionBatchSize=DUMP_CHUNK_BYTES,
    )
    elements = Elements()
    peers = [f"{node}:{RAFT_PORT}" for node in nodes if node != name]
    raft = pysyncobj.SyncObj(f"{name}:{RAFT_PORT}", peers, config, consumers=[elements])

    def execute(request: str) -> object:
        match request.split():
            case ["add", element]:
                return elements.add(int(element), sync=True, timeout=TIMEOUT_S)
            case ["read"]:
                return elements.read(sync=True, timeout=TIMEOUT_S)
            case ["leads"]:
                return raft._isLeader()
            case _:
                raise ValueError(f"unknown request {request!r}")

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            for line in self.rfile:
                try:
                    answer = {"result": execute(line.decode())}
                except pysyncobj.SyncObjException as error:
                    answer = {"error": error.errorCode}
                self.wfile.write(json.dumps(answer).encode() + b"\n")

    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer((name, CLIENT_PORT), Handler).serve_forever()


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    serve(sys.argv[1], sys.argv[2].split(","), sys.argv[3])
