"""The steady programs of librdkafka and kafka-python. tests/clients/README.md describes them.

Usage: steady.py librdkafka|kafka-python BOOTSTRAP TOPIC PAUSE-MS
"""

import logging
import os
import select
import sys
from collections.abc import Iterator
from functools import partial

import login

PARTITIONS = 3


def say(line: str) -> None:
    """Uses one system call, since kafka-python reports from another thread."""
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def records(pause: float) -> Iterator[tuple[int, int]]:
    number = 0
    while not select.select([sys.stdin], [], [], pause)[0]:
        for partition in range(PARTITIONS):
            say(f"sent {partition} {number}")
            yield partition, number
        number += 1


def report(partition: int, number: int, error: object, _result: object = None) -> None:
    if error is None:
        say(f"acked {partition} {number}")
    else:
        print(f"{partition} {number}: {error!r}", file=sys.stderr)


def librdkafka(bootstrap: str, topic: str, pause: float) -> None:
    from confluent_kafka import Consumer, Producer

    settings = {"bootstrap.servers": bootstrap, **login.librdkafka()}
    producer = Producer(settings)
    for partition, number in records(pause):
        producer.produce(topic, str(number), partition=partition, on_delivery=partial(report, partition, number))
        producer.poll(0)
    producer.flush()
    say("flushed")
    consumer = Consumer({**settings, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    while True:
        record = consumer.poll()
        if record.error():
            print(record.error(), file=sys.stderr)
        else:
            say(f"read {record.partition()} {record.value().decode()}")


def kafka_python(bootstrap: str, topic: str, pause: float) -> None:
    from kafka import KafkaConsumer, KafkaProducer

    # The log shows if a reset connection ended the library's refresh of metadata (docs/compatibility.md).
    logging.basicConfig()
    settings = {"bootstrap_servers": bootstrap, "security_protocol": login.PROTOCOL, "ssl_cafile": login.CA_FILE}
    producer = KafkaProducer(**settings)
    for partition, number in records(pause):
        outcome = producer.send(topic, str(number).encode(), partition=partition)
        outcome.add_callback(partial(report, partition, number, None))
        outcome.add_errback(partial(report, partition, number))
    producer.flush()
    say("flushed")
    for record in KafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **settings):
        say(f"read {record.partition} {record.value.decode()}")


if __name__ == "__main__":
    library, bootstrap, topic, pause_ms = sys.argv[1:]
    {"librdkafka": librdkafka, "kafka-python": kafka_python}[library](bootstrap, topic, int(pause_ms) / 1000)
