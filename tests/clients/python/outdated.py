"""A producer without idempotence whose metadata is outdated. It writes to partition 0, prints a line, and waits for the
end of its input. Then it writes to partition 1 without waiting for answers. Those records must keep their order.

Usage: outdated.py BOOTSTRAP TOPIC
"""

import sys

from confluent_kafka import KafkaError, Message, Producer

TIMEOUT_SECONDS = 60
RECORDS = 5_000


def main() -> None:
    bootstrap, topic = sys.argv[1:]
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 0, "batch.num.messages": 10})
    producer.produce(topic, b"first", partition=0)
    if producer.flush(TIMEOUT_SECONDS):
        raise SystemExit("the first record has no answer")
    print("has metadata", flush=True)
    sys.stdin.read()

    offsets: dict[int, int] = {}

    def note(error: KafkaError | None, message: Message) -> None:
        if error is None:
            offsets[int(message.value())] = message.offset()

    for number in range(RECORDS):
        producer.produce(topic, str(number), partition=1, on_delivery=note)
    producer.flush(TIMEOUT_SECONDS)
    if len(offsets) < RECORDS:
        raise SystemExit(f"only {len(offsets)} of {RECORDS} records were acknowledged")
    if swapped := [number for number in range(1, RECORDS) if offsets[number] < offsets[number - 1]]:
        raise SystemExit(f"these records overtook the one before: {swapped}")


main()
