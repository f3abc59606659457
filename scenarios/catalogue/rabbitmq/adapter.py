"""A durable queue, whose type is the argument."""

import sys

import pika
from afterimage_adapter import serve


class RabbitMq:
    def __init__(self, node: str) -> None:
        self.connection = pika.BlockingConnection(pika.ConnectionParameters(node, stack_timeout=2))
        self.channel = self.connection.channel()
        self.channel.queue_declare("test", durable=True, arguments={"x-queue-type": sys.argv[1]})
        self.channel.confirm_delivery()

    def enqueue(self, value: int) -> None:
        # The message is transient, which a quorum queue ignores.
        self.channel.basic_publish("", "test", str(value), mandatory=True)

    def drain(self) -> list[int]:
        # No message is acknowledged, so all return to the queue if this attempt fails.
        return [int(body) for body in iter(lambda: self.channel.basic_get("test")[2], None)]

    def close(self) -> None:
        self.connection.close()


serve(RabbitMq)
