#!/usr/bin/env python3
"""The load that `scripts/build.sh` profiles. Code that it never runs is optimised for size, not for speed."""

import signal
from typing import Any

import driver
from clusters import Setup, running
from records import Load

RECORDS = [
    Load(10_000, rate=1_000, linger="0s"),
    Load(20_000, size=256, producers=32, linger="0s", in_flight=1),
    Load(20_000, rate=4_000, groups=10),
    Load(5_000, partitions=500, groups=1),
    # More than brokers keep in memory.
    Load(400_000),
    Load(500_000, size=100, in_flight=200_000),
    *(Load(50_000, compression=codec) for codec in ("gzip", "snappy", "lz4", "zstd")),
]
PARTITIONS = 12
OTHERS: list[tuple[str, dict[str, Any]]] = [
    ("transactions", {"partitions": PARTITIONS, "size": 100, "producers": 4, "transactions": 100}),
    *(("groups", {"protocol": name, "groups": 100, "changed": 5, "steady": "3s"}) for name in ("classic", "consumer")),
]


def main() -> None:
    # So that the cluster is stopped, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    driver.build()
    with running("chronik", Setup()) as cluster:
        for number, (command, flags) in enumerate([*(("records", load._asdict()) for load in RECORDS), *OTHERS]):
            topic = f"training-{number}"
            driver.create_topic(cluster, topic, flags.get("partitions", PARTITIONS))
            if not driver.run(cluster, command, topic, **flags).is_sound:
                raise SystemExit(f"the check of this load has failed: {command} {flags}")


if __name__ == "__main__":
    main()
