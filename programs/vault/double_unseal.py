#!/usr/bin/env python3
"""Shows two active nodes of Vault on real processes. Run it in a network namespace of its own:

    unshare --user --map-root-user --net ./double_unseal.py [once]

With `once`, no node gets a second key, and no read is stale. Exits with 1 after a stale read.
"""

import json
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

NODES = (1, 2, 3)
CONFIG = """
disable_mlock = true
api_addr = "http://127.0.0.{node}:8200"
cluster_addr = "https://127.0.0.{node}:8201"
listener "tcp" {{
  address = "127.0.0.{node}:8200"
  tls_disable = true
}}
storage "raft" {{
  path = "{data}"
  node_id = "n{node}"
  performance_multiplier = 1
  retry_join {{ leader_api_addr = "http://127.0.0.1:8200" }}
}}
"""


def call(node: int, path: str, body: object = None, token: str = "") -> Any:
    data = None if body is None else json.dumps(body).encode()
    url = f"http://127.0.0.{node}:8200/v1/{path}"
    request = urllib.request.Request(url, data, {"X-Vault-Token": token})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(request, timeout=20) as answer:
        return json.loads(answer.read() or "{}")


def retry(attempt: Callable[[], Any]) -> Any:
    """Returns the first result that is not false."""
    problem = None
    for _ in range(300):
        try:
            if result := attempt():
                return result
        except OSError as error:
            problem = error
        time.sleep(0.2)
    raise TimeoutError("Vault did not get ready") from problem


def active(nodes: tuple[int, ...]) -> list[int]:
    return [node for node in nodes if call(node, "sys/leader")["is_self"]]


def unseal(node: int, key: str, is_repeated: bool) -> None:
    retry(lambda: call(node, "sys/unseal", {"key": key}))
    if is_repeated:
        # The first request has returned, but a joining node stays sealed for a second more.
        time.sleep(0.5)
        assert call(node, "sys/seal-status")["sealed"]
        call(node, "sys/unseal", {"key": key})
    retry(lambda: not call(node, "sys/seal-status")["sealed"])


def is_stale_after_pause(servers: dict[int, subprocess.Popen[bytes]], token: str) -> bool:
    old = retry(lambda: active(NODES))[0]
    retry(lambda: call(old, "kv/key", {"value": "old"}, token) == {})
    servers[old].send_signal(signal.SIGSTOP)
    new = retry(lambda: active(tuple(node for node in NODES if node != old)))[0]
    retry(lambda: call(new, "kv/key", {"value": "new"}, token) == {})
    servers[old].send_signal(signal.SIGCONT)
    time.sleep(5)
    seen = retry(lambda: call(old, "kv/key", None, token))["data"]["value"]
    print(f"n{old} was paused; 5 s later it reads {seen!r}; active: {active(NODES)}")
    return bool(seen != "new")


def has_stale_read(servers: dict[int, subprocess.Popen[bytes]], is_repeated: bool) -> bool:
    made = retry(lambda: call(1, "sys/init", {"secret_shares": 1, "secret_threshold": 1}))
    token = made["root_token"]
    for node in NODES:
        unseal(node, made["keys"][0], is_repeated and node != 1)
    call(1, "sys/mounts/kv", {"type": "kv"}, token)
    retry(lambda: call(1, "sys/storage/raft/autopilot/state", None, token)["data"]["failure_tolerance"])
    # The first leader has had only one key, and another node may notice its demotion by chance.
    return any(is_stale_after_pause(servers, token) for _ in range(8))


def main() -> int:
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        sys.exit("run this in a network namespace that has only loopback")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    servers = {}
    with tempfile.TemporaryDirectory() as root:
        try:
            for node in NODES:
                data = Path(root, f"n{node}")
                data.mkdir()
                (data / "vault.hcl").write_text(CONFIG.format(node=node, data=data))
                command = ["vault", "server", f"-config={data}/vault.hcl"]
                with (data / "log").open("w") as log:
                    servers[node] = subprocess.Popen(command, stdout=log, stderr=log)
            return int(has_stale_read(servers, sys.argv[1:] != ["once"]))
        finally:
            for server in servers.values():
                server.kill()
                server.wait()


if __name__ == "__main__":
    sys.exit(main())
