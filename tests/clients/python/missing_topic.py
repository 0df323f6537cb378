"""Writes records to a topic, one at a time, each behind a request for a topic that does not exist.

Usage: missing_topic.py BOOTSTRAP TOPIC COUNT

Prints the offset of each record.
"""

import sys

from confluent_kafka import KafkaError, Message, Producer


def main() -> None:
    bootstrap, topic, count = sys.argv[1:]
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    offsets: list[int] = []

    def delivered(error: KafkaError | None, message: Message) -> None:
        assert error is None, error
        offsets.append(message.offset())

    producer.produce("missing", "waits")
    for number in range(int(count)):
        assert producer.list_topics("missing").topics["missing"].error is not None
        producer.produce(topic, "goes", on_delivery=delivered)
        while len(offsets) <= number:
            producer.poll(0.01)
    print(*offsets, sep="\n")


if __name__ == "__main__":
    main()
