"""Logs of many segments that keep growing, with retention and compaction running, and the check of what they hold.

A record's key and value follow from its offset, so the check needs no list of what was written.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from tools import wait_until

RECORD_BYTES = 10_000
SEGMENT_BYTES = 1 << 20
# Each topic has one partition. It keeps at least so many records, and the compacted one has so many keys.
KEPT_RECORDS = 2_000
FIRST_RECORDS = 2_500
# Each topic then grows by a segment every four seconds.
RECORDS_PER_INTERVAL, INTERVAL_SECONDS = 5, 0.2
RETAINED, COMPACTED = "old-retained", "old-compacted"
CONFIGS = {
    # The headers of a record and its batch take less than 100 bytes.
    RETAINED: f"--config retention.bytes={KEPT_RECORDS * (RECORD_BYTES + 100)}",
    COMPACTED: "--config cleanup.policy=compact --config min.cleanable.dirty.ratio=0.1",
}


def record_at(offset: int) -> tuple[bytes, bytes]:
    return str(offset % KEPT_RECORDS).encode(), str(offset).zfill(RECORD_BYTES).encode()


class History:
    def __init__(self, bootstrap: str) -> None:
        self.settings = {"bootstrap.servers": bootstrap}
        self.producer = Producer(self.settings | {"enable.idempotence": True, "batch.size": 100_000})
        self.end = 0
        self.errors: list[str] = []
        self.stopping = threading.Event()

    def write(self, count: int) -> None:
        for offset in range(self.end, self.end + count):
            key, value = record_at(offset)
            for topic in CONFIGS:
                self.producer.produce(topic, value, key, on_delivery=partial(self.delivered, offset))
        self.end += count
        if unsent := self.producer.flush(120):
            self.errors.append(f"{unsent} records were not acknowledged")

    def delivered(self, offset: int, error: KafkaError | None, record: Message) -> None:
        if error or record.offset() != offset:
            self.errors.append(f"{record.topic()}@{offset}: {error or record.offset()}")

    def keep_writing(self) -> None:
        while not self.stopping.wait(INTERVAL_SECONDS):
            self.write(RECORDS_PER_INTERVAL)

    def offsets(self, topic: str) -> list[int]:
        """Reads the whole log, and checks each record."""
        settings = {"group.id": "reader", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        consumer = Consumer(self.settings | settings)
        consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        offsets: list[int] = []
        while self.end - 1 not in offsets[-1:]:
            record = consumer.poll(60)
            assert record is not None, f"{topic} ends at {offsets[-1:]}, before {self.end}"
            assert not record.error(), record.error()
            assert (record.key(), record.value()) == record_at(record.offset()), f"{topic}@{record.offset()} is wrong"
            offsets.append(record.offset())
        consumer.close()
        return offsets

    def check(self, earlier_starts: dict[str, int]) -> dict[str, int]:
        """The newest records must be there, and each log must lose older ones. Returns the first offsets."""
        assert not self.errors, f"{len(self.errors)} errors of the history's producer: {self.errors[:3]}"
        starts = {}

        def has_shrunk(topic: str) -> bool:
            offsets = self.offsets(topic)
            newest = list(range(self.end - KEPT_RECORDS, self.end))
            assert offsets[-KEPT_RECORDS:] == newest, f"{topic} lacks {sorted(set(newest) - set(offsets))[:3]}"
            starts[topic] = offsets[0]
            return offsets[0] > earlier_starts[topic]

        for topic in CONFIGS:
            wait_until(f"{topic} has lost its oldest records", partial(has_shrunk, topic))
        return starts


@contextmanager
def history(chronik: Callable[[str], object], bootstrap: str) -> Iterator[None]:
    """Gives a step old logs, writes to them meanwhile, and checks them. `chronik` runs a command in the cluster."""
    for topic, configs in CONFIGS.items():
        # A scenario that failed has left its topics.
        chronik(f"topic delete {topic} --if-exists --yes")
        chronik(f"topic create {topic} --partitions 1 --config segment.bytes={SEGMENT_BYTES} {configs}")
    logs = History(bootstrap)
    logs.write(FIRST_RECORDS)
    starts = logs.check(dict.fromkeys(CONFIGS, 0))
    writer = threading.Thread(target=logs.keep_writing)
    writer.start()
    try:
        yield
    finally:
        logs.stopping.set()
        writer.join()
    logs.check(starts)
    print(f"        history: {logs.end} records in each of {len(CONFIGS)} old logs, none of the newest lost")
    for topic in CONFIGS:
        chronik(f"topic delete {topic} --yes")
