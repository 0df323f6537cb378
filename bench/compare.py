#!/usr/bin/env python3
"""Runs the same load against Chronik and Apache Kafka on this machine and prints one report.

Both clusters have three brokers; only one is under load at a time. Every run checks what the cluster did (bench/load):
it reads all its records back, or follows the owners of all partitions. So no figure can hide lost data. Compare figures
within one report only, not with those of another machine or day.

The report is printed as Markdown, and written as report.md and report.html.
"""

import argparse
import os
import platform
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable, Collection
from pathlib import Path

import driver
import groups
import page
import records
import report
import transactions
import warm_up
from clusters import BIN, RAM_DISK, ROOT, SYSTEMS, Setup
from relay import Link

Measure = Callable[[list[str], Setup, argparse.Namespace], list[report.Table]]
FAMILIES: list[tuple[Collection[str], Measure]] = [
    (records.SCENARIOS, records.measure),
    (transactions.SCENARIOS, transactions.measure),
    (groups.SCENARIOS, groups.measure),
]


def some_of(known: Collection[str]) -> Callable[[str], list[str]]:
    """A parser for a comma-separated list of these names."""

    def parse(text: str) -> list[str]:
        names = text.split(",")
        if not set(names) <= set(known):
            raise argparse.ArgumentTypeError(f"choose from {','.join(known)}")
        return names

    return parse


def arguments() -> argparse.Namespace:
    scenarios = [name for names, _ in FAMILIES for name in names]
    parser = argparse.ArgumentParser(
        description=__doc__.split("\n")[0], formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    add = parser.add_argument
    add("--long", action="store_true", help="all scenarios, with --rounds 3 --scale 3 --bulk-gb 3")
    add("--scenarios", type=some_of(scenarios), default=records.SHORT_FORM, help=", ".join(scenarios))
    add("--systems", type=some_of(SYSTEMS), default=",".join(SYSTEMS), help="in this order")
    add("--rounds", type=int, default=1, help="runs of each scenario on each system")
    add("--scale", type=float, default=1.0, help="multiplies the records of each scenario")
    add("--bulk-gb", type=float, default=0.0, help="the least that each bulk load writes")
    add("--max-jit", type=float, default=10.0, help="repeat a run if compiling took more %% of Kafka's CPU time")
    add("--attempts", type=int, default=10, help="the last attempt counts, even above --max-jit")
    add("--partitions", type=int, default=6, help="partitions that transactions write to")
    add("--transactions", type=int, default=500, help="transactions per run")
    add("--warm-up", type=int, default=16_000, help="transactions before the first run")
    add("--groups", type=int, default=1_000, help="consumer groups")
    add("--steady-seconds", type=int, default=30, help="how long heartbeats warm up, and are then measured")
    add("--kafka-libs", type=Path, default=Setup.kafka_libs, help="folder of Apache Kafka's jars")
    add("--kafka-heap", default=Setup.kafka_heap, help="heap of each broker")
    add("--kafka-setting", action="append", default=[], metavar="NAME=VALUE", help="for its brokers; may be repeated")
    add("--kafka-fsync", action="store_true", help="Kafka fsyncs before each ack, as Chronik does")
    add("--ram-disk", action="store_true", help=f"both keep their data in {RAM_DISK}")
    add("--round-trip-ms", type=float, default=0.0, help="added between the brokers of both, by a relay")
    add("--keep", action="store_true", help="keep data and logs")
    add("--output", type=Path, default=ROOT / "target" / "bench", help="folder of the report")
    if parser.parse_args().long:
        parser.set_defaults(scenarios=scenarios, rounds=3, scale=3.0, bulk_gb=3.0)
    return parser.parse_args()


def machine() -> str:
    facts = (line.partition(":") for line in Path("/proc/cpuinfo").read_text().splitlines())
    model = next((value.strip() for name, _, value in facts if name.strip() == "model name"), platform.machine())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    return f"{os.cpu_count()} cores of {model} and {memory:.0f} GiB for cluster and clients together"


def versions(kafka_libs: Path) -> str:
    def first_line(*command: str | Path) -> str:
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.split("\n")[0]

    kafka = next(kafka_libs.glob("kafka_2.13-*.jar")).stem.partition("-")[2]
    return f"{first_line(BIN / 'chronik', '--version')}; Apache Kafka {kafka} on {first_line('java', '--version')}"


def method(args: argparse.Namespace) -> list[str]:
    """What a reader needs to repeat the run."""
    flags = f" ARGS={shlex.quote(shlex.join(sys.argv[1:]))}" if sys.argv[1:] else ""
    kafka_has = "fsynced too" if args.kafka_fsync else "the record in the page cache"
    return [
        f"`make bench{flags}`; rounds: {args.rounds}, in turns; medians",
        machine(),
        versions(args.kafka_libs),
        "three brokers each, replication factor 3, acks=all, min.insync.replicas=2",
        f"before an ack, a majority of Chronik's replicas has fsynced; Kafka's have {kafka_has}",
        warm_up.describe(args),
    ]


def main() -> None:
    args = arguments()
    if not list(args.kafka_libs.glob("kafka_2.13-*.jar")):
        raise SystemExit(f"no Apache Kafka in {args.kafka_libs}: run scripts/install-test-tools.sh")
    # So that the clusters are stopped, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    driver.build()
    setup = Setup(
        args.kafka_libs,
        args.kafka_heap,
        [*args.kafka_setting, *(["log.flush.interval.messages=1"] if args.kafka_fsync else [])],
        args.keep,
        parent=RAM_DISK if args.ram_disk else None,
        between_brokers=Link(args.round_trip_ms) if args.round_trip_ms else None,
    )
    tables: list[report.Table] = []
    for names, measure in FAMILIES:
        if chosen := [name for name in args.scenarios if name in names]:
            tables += measure(chosen, setup, args)
    how = method(args)
    text = report.markdown(how, tables)
    print(text, end="")
    args.output.mkdir(parents=True, exist_ok=True)
    (args.output / "report.md").write_text(text, encoding="utf-8")
    (args.output / "report.html").write_text(page.html(how, tables), encoding="utf-8")
    print(f"the report is in {args.output}", file=sys.stderr)


if __name__ == "__main__":
    main()
