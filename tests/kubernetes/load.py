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
# By default, librdkafka bootstraps again when its last connection closes. That alone takes it up to 2 s.
STRATEGIES: dict[str, Object] = {"default": {}, "none": {"metadata.recovery.strategy": "none"}}
EXTRA_PAUSE_SECONDS = {"default": 2, "none": 0}
# The recovery strategy of each producer.
PRODUCERS = [*STRATEGIES] * 3
INTERVAL_SECONDS = 0.2
Records = dict[tuple[int, int], bytes]

# By bootstrap address, then by partition and offset. Each scenario checks the records of the earlier ones too.
ACKNOWLEDGED: dict[str, Records] = defaultdict(dict)


class Load:
    """For each recovery strategy, idempotent producers that write to every partition, and a consumer group."""

    def __init__(self, settings: Object) -> None:
        self.settings = settings | {"logger": logging.getLogger("librdkafka")}
        self.name = uuid.uuid4().hex
        self.acknowledged = ACKNOWLEDGED[settings["bootstrap.servers"]]
        self.consumed: dict[str, Records] = {strategy: {} for strategy in STRATEGIES}
        self.errors: list[str] = []
        self.count = 0
        numbers = range(len(PRODUCERS))
        # For each producer, the longest time from a send to its acknowledgement.
        self.pauses = [0.0] * len(PRODUCERS)
        self.last_sent = {(number, partition): 0.0 for number in numbers for partition in range(PARTITIONS)}
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self.produce, args=[number]) for number in numbers]
        self.threads += [threading.Thread(target=self.consume, args=[strategy]) for strategy in STRATEGIES]

    def produce(self, number: int) -> None:
        producer = Producer(self.settings | STRATEGIES[PRODUCERS[number]] | {"enable.idempotence": True})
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
        self.pauses[number] = max(self.pauses[number], took)
        self.last_sent[number, record.partition()] = sent

    def consume(self, strategy: str) -> None:
        group = {"group.id": f"{self.name}-{strategy}", "auto.offset.reset": "earliest"}
        consumer = Consumer(self.settings | STRATEGIES[strategy] | group)
        consumer.subscribe([TOPIC])
        while not self.stopping.is_set():
            for record in consumer.consume(10_000, INTERVAL_SECONDS):
                if record.error():
                    self.errors.append(str(record.error()))
                else:
                    self.consumed[strategy][record.partition(), record.offset()] = record.value()
        consumer.close()

    def wait_for_writes(self) -> None:
        now = time.monotonic()
        wait_until("every producer writes to every partition", lambda: min(self.last_sent.values()) > now)

    def wait_for_all(self) -> None:
        self.wait_for_writes()
        written = self.acknowledged.copy()
        wait_until(
            "each group has read every record",
            lambda: all(written.items() <= read.copy().items() for read in self.consumed.values()),
        )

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
        lost = set(self.acknowledged.copy().items()).union(*(read.items() for read in self.consumed.values()))
        stored = self.read_back()
        lost -= set(stored.items())
        assert not lost, f"{len(lost)} records are lost, the first is {min(lost)}"
        latest: dict[tuple[int, bytes], float] = defaultdict(float)
        offsets: dict[tuple[int, bytes], int] = {}
        for (partition, offset), value in sorted(stored.items()):
            producer, sent = value.split()
            first = offsets.setdefault((partition, value), offset)
            assert first == offset, f"{partition}@{offset} repeats offset {first}: {value!r}"
            assert float(sent) > latest[partition, producer], f"{partition}@{offset} is out of order: {value!r}"
            latest[partition, producer] = float(sent)


@contextmanager
def clients(step: str, bootstrap: str, pause_max: float, settings: Object | None = None) -> Iterator[Load]:
    """Runs clients during a step, and judges what they saw."""
    load = Load({"bootstrap.servers": bootstrap, **(settings or {})})
    for thread in load.threads:
        thread.start()
    try:
        load.wait_for_all()
        load.pauses = [0.0] * len(PRODUCERS)
        logging.info("step: %s", step)
        yield load
        load.wait_for_all()
    finally:
        load.stopping.set()
        for thread in load.threads:
            thread.join()
    load.check()
    print(f"        {step}: {load.count} records, none lost")
    for strategy, extra in EXTRA_PAUSE_SECONDS.items():
        pause = max(took for used, took in zip(PRODUCERS, load.pauses, strict=True) if used == strategy)
        said = f"longest pause {pause:.2f} s with the recovery strategy '{strategy}'"
        print(f"            {said}")
        assert pause <= pause_max + extra, f"{step}: {said}, the limit is {pause_max + extra} s"
