"""Runs transactional producers of librdkafka, controlled by lines on standard input.

Usage: transactions.py BOOTSTRAP

    open <producer> <transactional id> [<setting>=<value>...]
                                                   a new producer, which takes the transactional id over
    begin <producer>
    send <producer> <topic> <partition> <value>    waits until the record is delivered
    queue <producer> <topic> <partition> <value>   does not wait
    keys <producer> <topic> <first> <end> <value>  queues a record to partition 0 for each number from the first to
                                                   before the end, with that number as a key of eight digits
    offset <producer> <group> <topic> <offset>     commits the offset of partition 0 with the transaction
    brokers <producer>                             refreshes its metadata
    flush <producer>                               waits until each queued record is delivered or has failed
    commit <producer>
    abort <producer>
    drop <producer>                                ends the producer, and leaves its transaction open

Each line is answered before the next one is read:

    ok <command> <producer>
    failed <command> <producer> <error>            then "fatal" if the producer cannot go on, or "abort" if the transaction
                                                   was not committed and has to be aborted
"""

import sys

import login
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

SECONDS = 60


def repeated(step):
    """Repeats what librdkafka says can be repeated: it goes on where it was."""
    while True:
        try:
            return step(SECONDS)
        except KafkaException as failed:
            if not failed.args[0].retriable():
                raise


def run(producers, command, name, rest):
    if command == "open":
        settings = login.librdkafka() | dict(word.split("=", 1) for word in rest[1:])
        producer = Producer({"bootstrap.servers": sys.argv[1], "transactional.id": rest[0], **settings})
        repeated(producer.init_transactions)
        producers[name] = producer
        return
    if command == "drop":
        # The last reference.
        producers.pop(name, None)
        return
    producer = producers[name]
    if command == "begin":
        producer.begin_transaction()
    elif command == "send":
        topic, partition, value = rest
        errors = []

        def delivered(error, _message):
            if error is not None:
                errors.append(error)

        producer.produce(topic, value, partition=int(partition), on_delivery=delivered)
        producer.flush(SECONDS)
        if errors:
            raise KafkaException(errors[0])
    elif command == "queue":
        topic, partition, value = rest
        producer.produce(topic, value, partition=int(partition))
    elif command == "keys":
        topic, first, end, value = rest
        for key in range(int(first), int(end)):
            producer.produce(topic, value, key=f"{key:08}", partition=0)
    elif command == "offset":
        group, topic, offset = rest
        metadata = Consumer({"group.id": group}).consumer_group_metadata()
        producer.send_offsets_to_transaction([TopicPartition(topic, 0, int(offset))], metadata, SECONDS)
    elif command == "brokers":
        producer.list_topics(timeout=SECONDS)
    elif command == "flush":
        producer.flush(SECONDS)
    elif command == "commit":
        repeated(producer.commit_transaction)
    elif command == "abort":
        repeated(producer.abort_transaction)
    else:
        raise SystemExit(f"unknown command: {command}")


def main():
    producers = {}
    for line in sys.stdin:
        command, name, *rest = line.split()
        try:
            run(producers, command, name, rest)
            print("ok", command, name, flush=True)
        except KafkaException as failed:
            error = failed.args[0]
            if error.fatal():
                state = ["fatal"]
            elif error.txn_requires_abort():
                state = ["abort"]
            else:
                state = []
            print("failed", command, name, error.name(), *state, flush=True)


if __name__ == "__main__":
    main()
