"""zvec_keys.py create|add|show: numbered documents in zvec. With $KILL set, `add` ends like a kill."""

import os
import sys

import zvec

KEYS_MAX = 100


def document(key: int) -> zvec.Doc:
    return zvec.Doc(id=str(key), vectors={"vector": [float(key), 1.0]})


def main(action: str) -> None:
    if action == "create":
        vector = zvec.VectorSchema("vector", zvec.DataType.VECTOR_FP32, 2)
        collection = zvec.create_and_open("db", zvec.CollectionSchema(name="keys", vectors=vector))
        collection.insert(document(0))
        collection.flush()
        return
    collection = zvec.open("db")
    keys = sorted(map(int, collection.fetch([str(key) for key in range(KEYS_MAX)])))
    if action == "show":
        for key in keys:
            print(key)
        return
    collection.optimize()
    for key in range(len(keys), len(keys) + 2):
        collection.insert(document(key))
        print("saved", key, flush=True)
    if "KILL" in os.environ:
        os._exit(0)


if __name__ == "__main__":
    main(sys.argv[1])
