"""kglite_keys.py create|add|show: numbered nodes in kglite. With $KILL set, `add` ends like a kill."""

import os
import sys

import kglite


def main(action: str) -> None:
    graph = kglite.open("graph.kgl", durable=True)
    keys = [row["id"] for row in graph.cypher("MATCH (key:Key) RETURN key.id AS id ORDER BY id")]
    if action == "show":
        for key in keys:
            print(key)
        return
    graph.cypher(f"CREATE (:Key {{id: {len(keys)}}})")
    print("saved", len(keys), flush=True)
    with graph.begin() as transaction:
        transaction.cypher(f"CREATE (:Key {{id: {len(keys) + 1}}})")
    print("saved", len(keys) + 1, flush=True)
    if "KILL" in os.environ:
        os._exit(0)
    graph.save("graph.kgl")


if __name__ == "__main__":
    main(sys.argv[1])
