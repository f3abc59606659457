"""etcd's findings on real files."""

import os
import shlex

from reproduce import expect, kill_at, main, zero

ETCD = shlex.split(
    "etcd --name n --data-dir data --initial-cluster n=unix://peer:0"
    " --listen-peer-urls unix://peer:0 --initial-advertise-peer-urls unix://peer:0"
    " --listen-client-urls unix://client:0 --advertise-client-urls unix://client:0"
)
# Ten election timeouts.
RESTART = ["timeout", "10", *ETCD]
PUT = f"{shlex.join(RESTART)} 2>/dev/null & etcdctl --endpoints unix://client:0 put a 1; wait"


def kill_first_start(call: str, path: str) -> None:
    kill_at(call, path, ["sh", "-c", f"exec {shlex.join(ETCD)} 2>/dev/null"])
    # etcd does not replace the sockets that it left.
    os.remove("peer:0")
    os.remove("client:0")


def killed_after_the_log_is_renamed() -> None:
    """The first sync of `member` follows the rename of `wal.tmp`."""
    kill_first_start("fsync", "data/member")
    assert sorted(os.listdir("data/member")) == ["snap", "wal"]
    expect("Killed after the rename:", RESTART, "peers: [], term: 0, commit: 0")
    expect("It serves no request:", ["sh", "-c", PUT], "context deadline exceeded")


def zeros_in_the_new_database() -> None:
    """Power fails before the first sync of `db`: its length is there, its bytes not."""
    kill_first_start("fdatasync", "data/member/snap/db")
    zero("data/member/snap/db", 0, os.path.getsize("data/member/snap/db"))
    expect("The new database has zeros:", RESTART, "invalid database")


def undisturbed() -> None:
    expect("A first start that is not interrupted:", ["sh", "-c", PUT], "OK")


main(undisturbed, killed_after_the_log_is_renamed, zeros_in_the_new_database)
