"""Applications that move from one cluster to another. Each runs until its standard input ends.

moving.py write BOOTSTRAP TOPIC...    writes transactions, aborts every third, and prints `committed` for the others
moving.py hold BOOTSTRAP TOPIC        writes `held` to partition 0, prints `open`, and commits at the end
moving.py pause BOOTSTRAP TOPIC NAME  writes 5 records now and 5 at the end, and prints the acknowledged ones
moving.py read BOOTSTRAP TOPIC GROUP  prints partition and offset of each committed record
"""

import os
import sys
import threading
from itertools import count

import login
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

DEADLINE_SECONDS = 120
KEYS = 23
RECORDS_PER_TRANSACTION = 10
SETTINGS = {"bootstrap.servers": sys.argv[2], "reconnect.backoff.max.ms": 200, **login.librdkafka()}
stopped = threading.Event()


def new_producer(transactional_id: str, topics: tuple[str, ...]) -> Producer:
    settings = {"transactional.id": transactional_id, "transaction.timeout.ms": 600_000, "compression.type": "lz4"}
    producer = Producer({**SETTINGS, **settings})
    producer.init_transactions(DEADLINE_SECONDS)
    for topic in topics:
        producer.list_topics(topic, DEADLINE_SECONDS)
    return producer


def transact(producer: Producer, topics: tuple[str, ...], number: int) -> None:
    outcome = "aborted" if number % 3 == 1 else "committed"
    producer.begin_transaction()
    for record in range(number * RECORDS_PER_TRANSACTION, (number + 1) * RECORDS_PER_TRANSACTION):
        value = None if record % 7 == 6 else f"{outcome}-{record}-{'x' * 50}"
        for topic in topics:
            producer.produce(topic, value, f"key-{record % KEYS}", headers={"transaction": str(number), "none": None})
    # Otherwise an abort drops the records before they are sent.
    producer.flush(DEADLINE_SECONDS)
    if outcome == "aborted":
        producer.abort_transaction(DEADLINE_SECONDS)
    else:
        producer.commit_transaction(DEADLINE_SECONDS)
        print(outcome, flush=True)


def write(*topics: str) -> None:
    producer = new_producer("writer", topics)
    for number in count():
        try:
            transact(producer, topics, number)
        except KafkaException as error:
            print(error, file=sys.stderr)
            producer = new_producer("writer", topics)
        if stopped.wait(0.03):
            break
    # Markers are written after a commit is answered. A new producer has to wait for them.
    new_producer("writer", ())


def hold(topic: str) -> None:
    producer = new_producer("holder", (topic,))
    producer.begin_transaction()
    producer.produce(topic, "held", "held", partition=0)
    producer.flush(DEADLINE_SECONDS)
    print("open", flush=True)
    stopped.wait()
    producer.commit_transaction(DEADLINE_SECONDS)


def pause(topic: str, name: str) -> None:
    producer = Producer({**SETTINGS, "enable.idempotence": True})

    def report(error: KafkaError | None, record: Message) -> None:
        if error is None:
            print((record.value() or b"").decode(), flush=True)

    for number in range(10):
        if number == 5:
            stopped.wait()
        producer.produce(topic, f"{name}-{number}", partition=0, on_delivery=report)
        producer.flush(DEADLINE_SECONDS)


def read(topic: str, group: str) -> None:
    settings = {"auto.offset.reset": "earliest", "auto.commit.interval.ms": 200, "fetch.wait.max.ms": 50}
    # With its own store, librdkafka can commit past the unread rest of a transaction when it closes.
    consumer = Consumer({**SETTINGS, **settings, "group.id": group, "enable.auto.offset.store": False})
    consumer.subscribe([topic])
    while not stopped.is_set():
        record = consumer.poll(0.05)
        if record is not None and not record.error():
            print(record.partition(), record.offset(), flush=True)
            consumer.store_offsets(record)
    consumer.close()


def stop_with_input() -> None:
    os.read(sys.stdin.fileno(), 1)
    stopped.set()


threading.Thread(target=stop_with_input, daemon=True).start()
match sys.argv[1]:
    case "write":
        write(*sys.argv[3:])
    case "hold":
        hold(*sys.argv[3:])
    case "pause":
        pause(*sys.argv[3:])
    case "read":
        read(*sys.argv[3:])
    case other:
        sys.exit(f"unknown command: {other}")
