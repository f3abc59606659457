"""Shows without the simulator that a leader of ZooKeeper makes a follower drop committed nodes.

Run it as `unshare --net /usr/bin/python3 zookeeper_gap.py`. It exits with 1 if the servers differ,
and with 2 if the test itself fails.
"""

import logging
import signal
import socket
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

JARS = Path(__file__).resolve().parents[3] / "target/clusters/recent/usr/share/java"
CLASS_PATH = f"{JARS}/zookeeper-jute.jar:{JARS}/zookeeper.jar:/usr/share/java/slf4j-simple.jar"
MAIN = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
SETTINGS = ["tickTime=500", "initLimit=20", "syncLimit=5", "snapCount=400", "preAllocSize=64"]
SETTINGS += ["admin.enableServer=false"]
SETTINGS += [f"server.{node}=127.0.0.1:288{node}:388{node}" for node in (1, 2, 3)]

servers: dict[int, subprocess.Popen[bytes]] = {}


def start(root: Path, node: int) -> None:
    data = root / str(node)
    data.mkdir(exist_ok=True)
    (data / "myid").write_text(str(node))
    (data / "cfg").write_text("\n".join([*SETTINGS, f"dataDir={data}", f"clientPort=218{node}"]))
    with (data / "log").open("a") as log:
        servers[node] = subprocess.Popen(
            ["java", "-cp", CLASS_PATH, MAIN, data / "cfg"], stderr=log
        )


def connect(node: int) -> "KazooClient":
    client = KazooClient(f"127.0.0.1:218{node}", connection_retry={"max_tries": -1, "max_delay": 1})
    client.start(timeout=60)
    return client


def count(node: int) -> int:
    client = connect(node)
    client.sync("/")
    found = len(client.get_children("/"))
    client.stop()
    return found


def differ(root: Path) -> bool:
    for node in (3, 2):
        start(root, node)
    leader = connect(3)
    start(root, 1)
    count(1)
    # Server 1 falls so far behind that it gets a snapshot, which leaves a gap in its log.
    servers[1].send_signal(signal.SIGSTOP)
    time.sleep(5)
    for number in range(900):
        leader.create(f"/{number}")
    servers[1].send_signal(signal.SIGCONT)
    time.sleep(8)
    servers[2].kill()
    servers[2].wait()
    leader.create("/last")
    leader.stop()
    # Server 1 now leads, and the log of server 2 ends in that gap.
    servers[3].kill()
    start(root, 2)
    counts = [count(1), count(2)]
    print(*(it for it in (root / "1/log").read_text().splitlines() if "Sending TRUNC" in it))
    print(f"Server 1 has {counts[0]} nodes, and server 2 has {counts[1]}.")
    return counts[0] != counts[1]


def main() -> int:
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        print(__doc__, file=sys.stderr)
        return 2
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # Refused connections are expected while the servers start.
    logging.getLogger("kazoo").setLevel(logging.ERROR)
    with tempfile.TemporaryDirectory() as directory:
        try:
            return int(differ(Path(directory)))
        finally:
            for server in servers.values():
                server.kill()
                server.wait()


try:
    from kazoo.client import KazooClient

    sys.exit(main())
except Exception:  # noqa: BLE001
    # Python's own status would be 1, which means a loss, also if kazoo is missing.
    traceback.print_exc()
    sys.exit(2)
