#!/usr/bin/env python3
"""The load that `scripts/build.sh` profiles. Code that it never runs is optimised for size, not for speed.

It needs only Go, Python and the program itself: a folder is the bucket, and another Chronik is the mirror's source.
So franz-go stands in for the default clients of Java and librdkafka, and sends requests of their shapes.
"""

import json
import signal
import subprocess
import time
from tempfile import TemporaryDirectory
from typing import Any

import driver
from clusters import BIN, Cluster, Setup, running
from counting import load as run_load
from records import Load
from trials import JAVA_BATCHES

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
# librdkafka's batches are as large as those above. With keys, a request has a small batch for each partition.
KEYED = {**JAVA_BATCHES, "size": 1_000, "keyed": True, "partitions": 100}
DEFAULT_CLIENTS: list[tuple[str, dict[str, Any]]] = [
    ("records", {**JAVA_BATCHES, "size": 1_000, "partitions": PARTITIONS, "records": 100_000}),
    ("records", {**KEYED, "records": 100_000}),
    ("records", {**KEYED, "records": 50_000, "compression": "lz4"}),
    ("records", {**KEYED, "records": 30_000, "rate": 3_000, "groups": 3}),
]
OTHERS: list[tuple[str, dict[str, Any]]] = [
    *DEFAULT_CLIENTS,
    ("transactions", {"partitions": PARTITIONS, "size": 100, "producers": 4, "transactions": 100}),
    *(("groups", {"protocol": name, "groups": 100, "changed": 5, "steady": "3s"}) for name in ("classic", "consumer")),
]
# With TLS on all connections, and a login.
SECURE_RECORDS = [Load(5_000, size=256, producers=32, linger="0s", in_flight=1), Load(100_000, groups=1)]
COPIED_RECORDS = 100_000
COMMITS = 5_000
# So that records leave the disks within seconds.
TIER_SETTINGS = {
    "CHRONIK_BROKER_TIER__UPLOAD_AFTER_MS": "1000",
    "CHRONIK_BROKER_TIER__CHECK_INTERVAL_MS": "500",
    "CHRONIK_BROKER_LOG__RETENTION_CHECK_INTERVAL_MS": "1000",
}
UPLOAD_DEADLINE_SECONDS = 300


def run_all(cluster: Cluster, loads: list[Load], others: list[tuple[str, dict[str, Any]]]) -> None:
    for number, (command, flags) in enumerate([*(("records", load._asdict()) for load in loads), *others]):
        topic = f"training-{number}"
        run_load(cluster, "create", topic, partitions=flags.get("partitions", PARTITIONS))
        run_load(cluster, command, topic, **flags)


def use_share_group(cluster: Cluster) -> None:
    run_load(cluster, "create", "queue", partitions=PARTITIONS)
    run_load(cluster, "records", "queue", partitions=PARTITIONS, records=COPIED_RECORDS, read=False, **JAVA_BATCHES)
    run_load(cluster, "read", "queue", records=COPIED_RECORDS, share=True)


def commit_offsets(cluster: Cluster) -> None:
    run_load(cluster, "create", "committed", partitions=PARTITIONS)
    command = driver.command_line(cluster, "requests", "committed", {"partitions": PARTITIONS})
    series = json.dumps({"steps": COMMITS, "interval_ms": 1, "commits": True})
    subprocess.run(command, input=series, text=True, stdout=subprocess.DEVNULL, check=True)


def operate(secure: Cluster, line: str) -> str:
    """Runs a command of `chronik` as the administrator."""
    profile = secure.folder / "data" / "profile.toml"
    return subprocess.check_output([BIN / "chronik", *line.split(), "--profile", profile], text=True)


def use_tier(secure: Cluster) -> None:
    """Uploads a topic, and reads it from the bucket."""
    configs = "--config remote.storage.enable=true --config local.retention.ms=1"
    operate(secure, f"topic create tiered --partitions {PARTITIONS} {configs}")
    run_load(secure, "records", "tiered", partitions=PARTITIONS, records=COPIED_RECORDS, read=False)
    deadline = time.monotonic() + UPLOAD_DEADLINE_SECONDS
    while True:
        partitions = json.loads(operate(secure, "tier status tiered --output json"))["topics"][0]["partitions"]
        if sum(one.get("local_start_offset") or 0 for one in partitions) >= COPIED_RECORDS:
            break
        if time.monotonic() > deadline:
            raise SystemExit(f"records are still on the disks after {UPLOAD_DEADLINE_SECONDS} s: {partitions}")
        time.sleep(0.5)
    run_load(secure, "read", "tiered", records=COPIED_RECORDS)


def use_mirror(source: Cluster, secure: Cluster) -> None:
    """Copies a backlog, and reads the copy."""
    run_load(source, "create", "mirrored", partitions=PARTITIONS)
    run_load(source, "records", "mirrored", partitions=PARTITIONS, records=COPIED_RECORDS, read=False)
    operate(secure, f"mirror create training --source {source.bootstrap} --topics mirrored")
    run_load(secure, "read", "mirrored", records=COPIED_RECORDS)


def main() -> None:
    # So that the clusters are stopped, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    driver.build()
    with running("chronik", Setup()) as plain, TemporaryDirectory(prefix="chronik-bucket-") as bucket:
        run_all(plain, RECORDS, OTHERS)
        use_share_group(plain)
        commit_offsets(plain)
        flags = ["--secure", "--controllers=1", f"--bucket=file://{bucket}"]
        with running("chronik", Setup(chronik_flags=flags, chronik_environment=TIER_SETTINGS)) as secure:
            run_all(secure, SECURE_RECORDS, DEFAULT_CLIENTS)
            use_tier(secure)
            use_mirror(plain, secure)


if __name__ == "__main__":
    main()
