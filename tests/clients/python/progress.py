"""Waits until a transactional application is writing to a topic. Prints `committed` once every partition has a
committed record that was written after this program started, then `open` as soon as a transaction is open.

Usage: progress.py BOOTSTRAP TOPIC PARTITIONS

It has no deadline: the test that starts it has one.
"""

import sys

from confluent_kafka import Consumer, KafkaException, TopicPartition

TIMEOUT_SECONDS = 1


def reader(bootstrap: str, isolation: str) -> Consumer:
    return Consumer(
        {
            "bootstrap.servers": bootstrap,
            # Required, although the consumer joins no group.
            "group.id": "progress",
            "enable.auto.commit": False,
            "isolation.level": isolation,
            "fetch.wait.max.ms": 50,
            "topic.metadata.refresh.interval.ms": 1000,
        }
    )


def end_offset(consumer: Consumer, topic: str, partition: int) -> int:
    """The high watermark, or with read_committed the last stable offset. Tries until a leader answers."""
    while True:
        try:
            offsets = consumer.get_watermark_offsets(TopicPartition(topic, partition), timeout=TIMEOUT_SECONDS)
        except KafkaException as error:
            print(f"{topic}-{partition}: {error}", file=sys.stderr)
            # Lets the client learn of the new leader.
            consumer.poll(0.1)
            continue
        if offsets is not None:
            return int(offsets[1])


def main() -> None:
    bootstrap, topic, partitions = sys.argv[1], sys.argv[2], range(int(sys.argv[3]))
    uncommitted, committed = reader(bootstrap, "read_uncommitted"), reader(bootstrap, "read_committed")

    committed.assign([TopicPartition(topic, one, end_offset(uncommitted, topic, one)) for one in partitions])
    waiting: set[int | None] = set(partitions)
    while waiting:
        record = committed.poll(TIMEOUT_SECONDS)
        if record is not None and record.error() is None:
            waiting.discard(record.partition())
    committed.unassign()
    print("committed", flush=True)

    # The last stable offset is read second, so the transaction was still open then.
    while not any(end_offset(uncommitted, topic, one) > end_offset(committed, topic, one) for one in partitions):
        pass
    print("open", flush=True)


main()
