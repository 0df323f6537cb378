"""Restarts two static members of a group one after the other, with a further topic.

Usage: static_members.py BOOTSTRAP GROUP TOPIC FURTHER_TOPIC

Each topic has two partitions. After each step, prints the topics of the partitions that each member has.
"""

import sys
import time

from confluent_kafka import Consumer

DEADLINE_SECONDS = 40


def join(bootstrap: str, group: str, instance: str, topics: list[str]) -> Consumer:
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": group,
            "group.instance.id": instance,
            "enable.auto.commit": False,
            "heartbeat.interval.ms": 100,
            # No session ends before the deadline, so only the new subscription can cause a rebalance.
            "session.timeout.ms": 300_000,
        }
    )
    consumer.subscribe(topics)
    return consumer


def wait_for_counts(members: list[Consumer], counts: list[int]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        for member in members:
            member.poll(0.05)
        assigned = [sorted(one.topic for one in member.assignment()) for member in members]
        if [len(topics) for topics in assigned] == counts:
            print(*(",".join(topics) for topics in assigned), flush=True)
            return
        if time.monotonic() > deadline:
            sys.exit(f"the members have {assigned}, not {counts} partitions")


def main(bootstrap: str, group: str, topic: str, further: str) -> None:
    instances = ["first", "second"]
    members = [join(bootstrap, group, instance, [topic]) for instance in instances]
    wait_for_counts(members, [1, 1])
    for index, counts in enumerate([[3, 1], [2, 2]]):
        # A static member does not leave its group when it closes.
        members[index].close()
        members[index] = join(bootstrap, group, instances[index], [topic, further])
        wait_for_counts(members, counts)
    for member in members:
        member.close()


if __name__ == "__main__":
    main(*sys.argv[1:])
