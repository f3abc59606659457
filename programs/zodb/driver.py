"""ZODB with a FileStorage, packed now and then."""

import os

import transaction
from BTrees.IOBTree import IOBTree
from ZODB import DB
from ZODB.FileStorage import FileStorage

import store


class Zodb(store.Store):
    def __init__(self, directory, mode):
        path = os.path.join(directory, "Data.fs")
        # What an operator would do after a kill between the two renames of a pack.
        if mode == "restore" and not os.path.exists(path) and os.path.exists(f"{path}.old"):
            os.rename(f"{path}.old", path)
        self.db = DB(FileStorage(path))
        self.connection = self.db.open()
        if "t" not in self.connection.root():
            self.connection.root()["t"] = IOBTree()
            transaction.commit()

    def commit(self, changes):
        tree = self.connection.root()["t"]
        for key, value in changes.items():
            if value is None:
                tree.pop(key, None)
            else:
                tree[key] = value
        transaction.commit()

    def all(self):
        return dict(self.connection.root()["t"].items())

    def compact(self):
        self.db.pack()

    def close(self):
        transaction.abort()
        self.connection.close()
        self.db.close()


if __name__ == "__main__":
    store.main(Zodb)
