"""kuzu_keys.py create|add|show: numbered nodes in Kuzu. With $KILL set, `add` ends like a kill."""

import os
import sys

import kuzu


def main(action: str) -> None:
    database = kuzu.Database("db", buffer_pool_size=64 << 20, max_db_size=1 << 30)
    connection = kuzu.Connection(database)
    if action == "create":
        connection.execute("CREATE NODE TABLE Key(id INT64 PRIMARY KEY)")
    rows = connection.execute("MATCH (key:Key) RETURN key.id ORDER BY key.id")
    keys = []
    while rows.has_next():
        keys.append(rows.get_next()[0])
    if action == "show":
        for key in keys:
            print(key)
    elif action == "add":
        for key in range(len(keys), len(keys) + 2):
            connection.execute(f"CREATE (:Key {{id: {key}}})")
            print("saved", key, flush=True)
        if "KILL" in os.environ:
            os._exit(0)
    connection.close()
    database.close()


if __name__ == "__main__":
    main(sys.argv[1])
