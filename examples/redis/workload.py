import itertools
import json
import sys
import time

import redis


def report(kind: str, f: str, value: object = None) -> None:
    print(json.dumps({"process": 0, "type": kind, "f": f, "value": value}), flush=True)


server = redis.Redis("n1", socket_timeout=1)
if sys.argv[1] == "read":
    report("invoke", "read")
    report("ok", "read", sorted(map(int, server.smembers("numbers"))))
else:
    for number in itertools.count():
        report("invoke", "add", number)
        try:
            server.sadd("numbers", number)
            report("ok", "add", number)
        except redis.RedisError as error:
            print(error, file=sys.stderr)
            report("info", "add", number)
        time.sleep(0.05)
