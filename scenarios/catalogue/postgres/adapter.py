"""Transactions that append to lists and read them, at the isolation level of the argument."""

import sys
from typing import Any

import psycopg2
from afterimage_adapter import Fail, serve
from psycopg2.extensions import TransactionRollbackError

APPEND = """insert into lists values (%s, array[%s])
            on conflict (key) do update set list = lists.list || excluded.list"""


class Postgres:
    def __init__(self, node: str) -> None:
        self.db = psycopg2.connect(host=node, user="test", dbname="postgres", connect_timeout=2)
        self.db.set_session(isolation_level=sys.argv[1])

    def txn(self, ops: list[list[Any]]) -> list[list[Any]]:
        try:
            with self.db, self.db.cursor() as cursor:
                for op in ops:
                    if op[0] == "append":
                        cursor.execute(APPEND, op[1:])
                    else:
                        cursor.execute("select list from lists where key = %s", [op[1]])
                        op[2] = (cursor.fetchone() or [[]])[0]
        except TransactionRollbackError as error:
            raise Fail(str(error)) from error
        return ops


serve(Postgres)
