"""A consumer of a new group prints the first records of a topic.

Usage: first_records.py BOOTSTRAP TOPIC COUNT
"""

import sys
import time
import uuid

from confluent_kafka import Consumer, KafkaException

DEADLINE_SECONDS = 60


def main() -> None:
    bootstrap, topic, count = sys.argv[1:]
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": str(uuid.uuid4()),
            "auto.offset.reset": "earliest",
        }
    )
    consumer.subscribe([topic])
    deadline = time.monotonic() + DEADLINE_SECONDS
    for number in range(int(count)):
        record = consumer.poll(max(deadline - time.monotonic(), 0))
        if record is None:
            sys.exit(f"got {number} of {count} records")
        if record.error():
            raise KafkaException(record.error())
        print(record.value().decode())
    consumer.close()


if __name__ == "__main__":
    main()
