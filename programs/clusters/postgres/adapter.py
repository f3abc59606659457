"""A set in the PostgreSQL server that is the primary."""

import psycopg2
from afterimage_adapter import serve


class Primary:
    def __init__(self, node: str) -> None:
        self.db = psycopg2.connect(
            "host=n1,n2 user=test dbname=postgres target_session_attrs=primary connect_timeout=2"
        )
        self.db.autocommit = True
        self.cursor = self.db.cursor()

    def add(self, value: int) -> None:
        self.cursor.execute("insert into elements values (%s)", [value])

    def read(self) -> list[int]:
        self.cursor.execute("select value from elements")
        return [value for (value,) in self.cursor.fetchall()]


serve(Primary)
