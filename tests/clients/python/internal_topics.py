"""Asks for changes that would harm an internal topic, and prints the error of each.

Usage: internal_topics.py BOOTSTRAP TOPIC
"""

import sys

from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewPartitions


def main() -> None:
    bootstrap, topic = sys.argv[1:]
    admin = AdminClient({"bootstrap.servers": bootstrap})
    requests = {
        "grow": admin.create_partitions([NewPartitions(topic, 2)]),
        # AlterConfigs resets what it does not name, and the default of cleanup.policy is delete.
        "replace-configs": admin.alter_configs([ConfigResource("topic", topic, {"retention.ms": "1"})]),
        "delete-records": admin.delete_records([TopicPartition(topic, 0, 1)]),
        "delete": admin.delete_topics([topic]),
    }
    for name, futures in requests.items():
        try:
            for future in futures.values():
                future.result()
            print(name, "accepted")
        except KafkaException as failed:
            print(name, failed.args[0].code())


if __name__ == "__main__":
    main()
