"""The clients of the checker's combined mode. A value is `CLIENT:SEQUENCE`.

combined.py write BOOTSTRAP SECONDS TOPICS  writes until its input ends, and then has SECONDS to get all outcomes
combined.py read BOOTSTRAP SECONDS TOPICS   reads all committed records within SECONDS

TOPICS is a JSON list. Each line of output is a JSON object. If the work was not completed, one has the field `stuck`.
"""

import json
import os
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Any

import login
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

# As in tests/src/checker/history.rs.
KEYS = 8
# With more values than keys, compaction has something to remove.
VALUES_MIN = KEYS + 4
PAUSE_SECONDS = 0.3
ATTEMPT_SECONDS = 20
SETTINGS = {
    "bootstrap.servers": sys.argv[2],
    "reconnect.backoff.max.ms": 500,
    "topic.metadata.refresh.interval.ms": 2000,
    **login.librdkafka(),
}
SECONDS = float(sys.argv[3])
TOPICS: list[dict[str, Any]] = json.loads(sys.argv[4])
stopped = threading.Event()
printing = threading.Lock()


def say(**fields: object) -> None:
    with printing:
        print(json.dumps(fields), flush=True)


def send(producer: Producer, topic: dict[str, Any], partition: int, sequence: int, **fields: object) -> None:
    place = {"topic": topic["name"], "partition": partition, "client": topic["client"], "sequence": sequence}
    say(event="send", **place, **fields)
    producer.produce(
        topic["name"],
        f"{topic['client']}:{sequence}",
        f"{topic['client']}:{sequence % KEYS}",
        partition=partition,
        timestamp=int(time.time() * 1000) - topic["age_ms"],
        headers={"padding": bytes(topic["padding_bytes"])} if topic["padding_bytes"] else None,
        on_delivery=partial(delivered, place),
    )


def delivered(place: dict[str, Any], error: KafkaError | None, record: Message) -> None:
    if error is None:
        say(event="ok", **place, offset=record.offset())
    else:
        say(event="error", **place, why=str(error))


def write_plain() -> None:
    producer = Producer({**SETTINGS, "enable.idempotence": True, "message.timeout.ms": 0})
    for sequence in count():
        for topic in TOPICS:
            for partition in range(0 if topic["transactional"] else topic["partitions"]):
                send(producer, topic, partition, sequence)
        producer.poll(0)
        if stopped.wait(PAUSE_SECONDS) and sequence >= VALUES_MIN:
            break
    producer.flush()


def new_transactor() -> Producer:
    """Returns when all earlier transactions have their markers."""
    while True:
        producer = Producer({**SETTINGS, "transactional.id": "checker-app"})
        try:
            producer.init_transactions(ATTEMPT_SECONDS)
            return producer
        except KafkaException as error:
            print(error, file=sys.stderr)
            time.sleep(PAUSE_SECONDS)


def write_transactions(topic: dict[str, Any]) -> None:
    producer = new_transactor()
    for number in count():
        commits = number % 3 != 0
        try:
            producer.begin_transaction()
            for sequence in range(number * 3, number * 3 + 3):
                send(producer, topic, 0, sequence, transaction=number)
            # Otherwise an abort drops the records before they are sent.
            producer.flush(ATTEMPT_SECONDS)
            say(event="ending", client=topic["client"], transaction=number, commits=commits)
            (producer.commit_transaction if commits else producer.abort_transaction)(ATTEMPT_SECONDS)
            say(event="ended", client=topic["client"], transaction=number, commits=commits)
        except KafkaException as error:
            print(error, file=sys.stderr)
            producer = new_transactor()
            continue
        if stopped.wait(PAUSE_SECONDS * 3) and commits:
            break
    new_transactor()


def read() -> None:
    settings = {"group.id": "checker-reader", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer({**SETTINGS, **settings, "fetch.wait.max.ms": 50, "check.crcs": True})
    left = {(topic["name"], partition) for topic in TOPICS for partition in range(topic["partitions"])}
    while missing := left - listed(consumer):
        print(f"not listed: {sorted(missing)}", file=sys.stderr)
        time.sleep(1)
    consumer.assign([TopicPartition(name, partition, OFFSET_BEGINNING) for name, partition in left])
    while left:
        record = consumer.poll(5)
        error = None if record is None else record.error()
        if record is None:
            print(f"not at the end: {sorted(left)}", file=sys.stderr)
        elif error is None:
            value = (record.value() or b"").decode(errors="replace")
            say(topic=record.topic(), partition=record.partition(), offset=record.offset(), value=value)
        elif error.code() == KafkaError._PARTITION_EOF:
            left.discard((record.topic(), record.partition()))
        else:
            print(error, file=sys.stderr)


def listed(consumer: Consumer) -> set[tuple[str, int]]:
    try:
        topics = consumer.list_topics(timeout=ATTEMPT_SECONDS).topics
    except KafkaException:
        return set()
    return {(name, partition) for name, topic in topics.items() for partition in topic.partitions}


def complete(work: Callable[[], None], done: threading.Event) -> None:
    work()
    done.set()


def main() -> None:
    works: dict[str, Callable[[], None]] = {"the reader": read}
    if sys.argv[1] == "write":
        works = {topic["name"]: partial(write_transactions, topic) for topic in TOPICS if topic["transactional"]}
        works["the idempotent producer"] = write_plain
    done = {name: threading.Event() for name in works}
    for name, work in works.items():
        threading.Thread(target=complete, args=(work, done[name]), daemon=True).start()
    sys.stdin.read()
    stopped.set()
    deadline = time.monotonic() + SECONDS
    for name, event in done.items():
        if not event.wait(max(0, deadline - time.monotonic())):
            say(stuck=name)
    # A client that is stuck would also hold up an orderly exit.
    with printing:
        os._exit(0)


main()
