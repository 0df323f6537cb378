"""Copies records exactly once, as a member of a group. Its clients live as long as standard input is open.

Usage: copier.py BOOTSTRAP SOURCE TARGET

Prints the version of librdkafka. Then each line of input is a number of records to copy in one transaction, and is
answered with "copied". The target's name is also that of the group and the transactional id.
"""

import sys

from confluent_kafka import Consumer, Producer, libversion


def main() -> None:
    bootstrap, source, target = sys.argv[1:]
    common = {"bootstrap.servers": bootstrap}
    consumer = Consumer({**common, "group.id": target, "auto.offset.reset": "earliest", "enable.auto.commit": False})
    consumer.subscribe([source])
    producer = Producer({**common, "transactional.id": target})
    producer.init_transactions()
    print(libversion()[0], flush=True)
    for line in sys.stdin:
        records = consumer.consume(int(line))
        # The producer sees the present list of brokers before it turns to the group's coordinator.
        producer.list_topics(target)
        producer.begin_transaction()
        for record in records:
            assert record.error() is None, record.error()
            producer.produce(target, record.value(), partition=record.partition())
        positions = consumer.position(consumer.assignment())
        producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata())
        producer.commit_transaction()
        print("copied", flush=True)
    consumer.close()


if __name__ == "__main__":
    main()
