"""Light load from librdkafka, and the check that each acknowledged record is stored once, in order."""

import logging
import threading
import time
import uuid
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from chart import Object
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from tools import wait_until

TOPIC = "orders"
PARTITIONS = 6
PRODUCERS = 3
INTERVAL_SECONDS = 0.2
Records = dict[tuple[int, int], bytes]

# By bootstrap address, then by partition and offset. Each scenario checks the records of the earlier ones too.
ACKNOWLEDGED: dict[str, Records] = defaultdict(dict)


class Load:
    """Idempotent producers that write to every partition, and a member of a consumer group."""

    def __init__(self, settings: Object) -> None:
        # By default, librdkafka bootstraps again when its last connection closes. That alone takes it up to 2 s.
        self.settings = settings | {"metadata.recovery.strategy": "none", "logger": logging.getLogger("librdkafka")}
        self.name = uuid.uuid4().hex
        self.acknowledged = ACKNOWLEDGED[settings["bootstrap.servers"]]
        self.consumed: Records = {}
        self.errors: list[str] = []
        self.count = 0
        # The longest time from a send to its acknowledgement.
        self.pause = 0.0
        self.last_sent = {(number, partition): 0.0 for number in range(PRODUCERS) for partition in range(PARTITIONS)}
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self.produce, args=[number]) for number in range(PRODUCERS)]
        self.threads.append(threading.Thread(target=self.consume))

    def produce(self, number: int) -> None:
        producer = Producer(self.settings | {"enable.idempotence": True})
        while not self.stopping.is_set():
            sent = time.monotonic()
            for partition in range(PARTITIONS):
                delivered = partial(self.delivered, number, sent)
                producer.produce(TOPIC, f"{self.name}-{number} {sent}", partition=partition, on_delivery=delivered)
            while (left := sent + INTERVAL_SECONDS - time.monotonic()) > 0:
                producer.poll(left + 0.001)
        if unsent := producer.flush(30):
            self.errors.append(f"{unsent} records were not acknowledged")

    def delivered(self, number: int, sent: float, error: KafkaError | None, record: Message) -> None:
        if error:
            self.errors.append(str(error))
            return
        place, took = (record.partition(), record.offset()), time.monotonic() - sent
        if self.acknowledged.setdefault(place, record.value()) != record.value():
            self.errors.append(f"partition and offset {place} were acknowledged twice")
        if took > 1:
            logging.info("producer %d waited %.1f s for partition %d", number, took, record.partition())
        self.count += 1
        self.pause = max(self.pause, took)
        self.last_sent[number, record.partition()] = sent

    def consume(self) -> None:
        consumer = Consumer(self.settings | {"group.id": self.name, "auto.offset.reset": "earliest"})
        consumer.subscribe([TOPIC])
        while not self.stopping.is_set():
            for record in consumer.consume(10_000, INTERVAL_SECONDS):
                if record.error():
                    self.errors.append(str(record.error()))
                else:
                    self.consumed[record.partition(), record.offset()] = record.value()
        consumer.close()

    def wait_for_writes(self) -> None:
        now = time.monotonic()
        wait_until("every producer writes to every partition", lambda: min(self.last_sent.values()) > now)

    def wait_for_all(self) -> None:
        self.wait_for_writes()
        written = self.acknowledged.copy()
        wait_until("the group has read every record", lambda: written.items() <= self.consumed.copy().items())

    def read_back(self) -> Records:
        consumer = Consumer(self.settings | {"group.id": "reader", "enable.partition.eof": True})
        consumer.assign([TopicPartition(TOPIC, partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
        stored, ended = {}, set()
        while len(ended) < PARTITIONS:
            record = consumer.poll(60)
            assert record is not None, f"only the partitions {ended} could be read to their end"
            if record.error():
                assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
                ended.add(record.partition())
            else:
                stored[record.partition(), record.offset()] = record.value()
        consumer.close()
        return stored

    def check(self) -> None:
        assert not self.errors, f"{len(self.errors)} errors of clients: {self.errors[:3]}"
        lost = set(self.acknowledged.copy().items()) | set(self.consumed.items())
        stored = self.read_back()
        lost -= set(stored.items())
        assert not lost, f"{len(lost)} records are lost, the first is {min(lost)}"
        latest: dict[tuple[int, bytes], float] = defaultdict(float)
        for (partition, offset), value in sorted(stored.items()):
            producer, sent = value.split()
            assert float(sent) > latest[partition, producer], f"{partition}@{offset} is repeated or out of order"
            latest[partition, producer] = float(sent)


@contextmanager
def clients(step: str, bootstrap: str, pause_max: float, settings: Object | None = None) -> Iterator[Load]:
    """Runs clients during a step, and judges what they saw."""
    load = Load({"bootstrap.servers": bootstrap, **(settings or {})})
    for thread in load.threads:
        thread.start()
    try:
        load.wait_for_all()
        load.pause = 0.0
        logging.info("step: %s", step)
        yield load
        load.wait_for_all()
    finally:
        load.stopping.set()
        for thread in load.threads:
            thread.join()
    load.check()
    print(f"        {step}: {load.count} records, none lost, longest pause {load.pause:.2f} s")
    assert load.pause <= pause_max, f"{step}: writes paused for {load.pause:.2f} s, the limit is {pause_max} s"
