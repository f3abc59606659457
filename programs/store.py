"""A key-value store under test, written and checked in transactions that follow from their numbers.

`DRIVER run MODE COUNT` commits transactions 1 to COUNT in the current directory and prints
each number when the store has promised that the transaction is durable. `DRIVER check MODE`
answers lines `DIR<TAB>ACKS`: what a crash left must be the state after the last printed
transaction, or after the one that was under way, and the store must go on working.

`DRIVER resume MODE COUNT` is `run` for tests that restart the program: it commits the COUNT
transactions that follow those in the store. At an error it exits at once, without closing.
"""

import os
import random
import sys


class Store:
    """What a driver implements. Keys are small numbers, values are bytes."""

    def __init__(self, directory, mode):
        """Opens the store, or creates it."""
        raise NotImplementedError

    def commit(self, changes):
        """Puts and deletes (None) in one transaction, durable when this returns."""
        raise NotImplementedError

    def all(self):
        """Everything, as a dict; raises if the store's own check finds damage."""
        raise NotImplementedError

    def compact(self):
        """Whatever the store does now and then: a checkpoint, a compaction."""

    def close(self):
        raise NotImplementedError


# Keys are drawn from this range, so that transactions replace and delete earlier values.
KEYS = 12
REOPEN_EVERY = 5
COMPACT_EVERY = 4


def transaction(number):
    """What transaction `number` does: 1 to 3 puts or deletes, some over a page long."""
    draw = random.Random(number)
    changes = {}
    for key in draw.sample(range(KEYS), draw.randint(1, 3)):
        if draw.random() < 0.2:
            changes[key] = None
        else:
            size = draw.randint(2000, 9000) if draw.random() < 0.25 else draw.randint(10, 300)
            changes[key] = draw.randbytes(size)
    return changes


def apply(state, changes):
    state = {**state, **changes}
    return {key: value for key, value in state.items() if value is not None}


def state_after(number):
    state = {}
    for earlier in range(1, number + 1):
        state = apply(state, transaction(earlier))
    return state


def run(store, mode, count):
    opened = store(".", mode)
    for number in range(1, count + 1):
        opened.commit(transaction(number))
        print(number, flush=True)
        if number % COMPACT_EVERY == 0:
            opened.compact()
        if number % REOPEN_EVERY == 0:
            opened.close()
            opened = store(".", mode)
    opened.close()


def resume(store: type[Store], mode: str, count: int) -> None:
    try:
        opened = store(".", mode)
        found = opened.all()
        # The last that fits: a transaction that changes nothing would not sync the one before it.
        done = max((n for n in range(4 * count) if found == state_after(n)), default=None)
        if done is None:
            raise ValueError("the data is a mixture that never was")
        for number in range(done + 1, done + count + 1):
            opened.commit(transaction(number))
            print(number, flush=True)
            if number % COMPACT_EVERY == 0:
                opened.compact()
        opened.close()
    except Exception as error:  # noqa: BLE001 - Each store has its own type for I/O errors.
        print(f"{type(error).__name__}: {error}", file=sys.stderr, flush=True)
        os._exit(1)


def judge(store, mode, directory, promised):
    """None, or what is wrong with the files in `directory`."""
    doing = "opening"
    opened = None
    try:
        opened = store(directory, mode)
        doing = "reading"
        found = opened.all()
        if found not in (state_after(promised), state_after(promised + 1)):
            return misses(found, promised)
        doing = "writing"
        changes = {0: b"after the crash", KEYS: b"x" * 5000}
        opened.commit(changes)
        doing = "closing"
        opened.close()
        opened = None
        doing = "opening again"
        opened = store(directory, mode)
        if opened.all() != apply(found, changes):
            return "what was written after the crash is not there at the next start"
    except Exception as error:  # Whatever a store raises on damaged files is the answer.
        return f"{doing}: {type(error).__name__}: {error}"
    finally:
        try:
            if opened is not None:
                opened.close()
        except Exception:  # It is broken, and that has been said.
            pass
    return None


def misses(found, promised):
    for earlier in range(promised - 1, -1, -1):
        if found == state_after(earlier):
            return f"transaction {earlier + 1} was reported as committed, and is gone"
    return "the data is a mixture that never was"


def serve(store, mode):
    for line in sys.stdin:
        directory, acks = line.rstrip("\n").split("\t")
        with open(acks, encoding="utf-8") as lines:
            promised = max((int(line) for line in lines if line.strip().isdigit()), default=0)
        wrong = judge(store, mode, directory, promised)
        print("ok" if wrong is None else " ".join(wrong.split()), flush=True)


def main(store):
    match sys.argv[1:]:
        case ["run", mode, count]:
            run(store, mode, int(count))
        case ["resume", mode, count]:
            resume(store, mode, int(count))
        case ["check", mode]:
            serve(store, mode)
        case ["check", mode, directory, promised]:
            wrong = judge(store, mode, directory, int(promised))
            print(wrong or "ok")
            sys.exit(wrong is not None)
        case _:
            name = os.path.basename(sys.argv[0])
            sys.exit(f"{name} run|resume MODE COUNT | check MODE [DIR PROMISED]")
