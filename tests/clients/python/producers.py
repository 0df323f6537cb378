"""Runs producers of librdkafka, controlled by lines on standard input.

Usage: producers.py BOOTSTRAP

    open <client> [<setting>=<value>...]          a new producer; other settings have librdkafka's defaults
    send <client> <number> <topic> <partition> <value>
    close <client>                                waits for all outcomes, then ends the producer

A record is handed to librdkafka as soon as its line is read. Answers, as librdkafka reports them:

    ok <client> <number> <offset>
    resent <client> <number> <offset>             like ok, but later records may have overtaken it (resends.py)
    failed <client> <number> <error>
    closed <client>

tests/clients/sarama takes the same commands.
"""

import os
import sys
import threading

import login
from confluent_kafka import KafkaException, Producer
from resends import Resends

CLOSE_SECONDS = 600


def answer(*words):
    # In one piece, because several threads answer.
    os.write(1, " ".join(str(word) for word in words).encode() + b"\n")


class Client:
    def __init__(self, name, settings):
        self.name = name
        self.resends = Resends()
        if settings.get("message.send.max.retries") == "0":
            settings |= self.resends.settings()
        self.producer = Producer(settings)
        self.closing = threading.Event()
        self.thread = threading.Thread(target=self.serve, daemon=True)
        self.thread.start()

    def serve(self):
        while not self.closing.is_set():
            self.producer.poll(0.05)
        self.producer.flush(CLOSE_SECONDS)
        answer("closed", self.name)

    def send(self, number, topic, partition, value):
        unanswered = self.resends.unanswered[topic, partition]
        unanswered.add(number)

        def delivered(error, message):
            unanswered.discard(number)
            if error is None and number in self.resends.overtaken:
                answer("resent", self.name, number, message.offset())
            elif error is None:
                answer("ok", self.name, number, message.offset())
            else:
                answer("failed", self.name, number, error.name(), error.str())
        while True:
            try:
                self.producer.produce(topic, value, partition=partition, on_delivery=delivered)
                return
            except BufferError:
                # librdkafka's own queue is full.
                self.producer.poll(0.01)
            except KafkaException as refused:
                delivered(refused.args[0], None)
                return


def main():
    clients = {}
    for line in sys.stdin.buffer:
        command, name, *rest = line.rstrip(b"\n").split(b" ", 5)
        name = name.decode()
        if command == b"open":
            settings = dict(word.decode().split("=", 1) for word in b" ".join(rest).split())
            clients[name] = Client(name, {"bootstrap.servers": sys.argv[1], **login.librdkafka(), **settings})
        elif command == b"send":
            number, topic, partition, value = rest
            clients[name].send(int(number), topic.decode(), int(partition), value)
        elif command == b"close":
            clients.pop(name).closing.set()
        else:
            raise SystemExit(f"unknown command: {line[:80]!r}")


if __name__ == "__main__":
    main()
