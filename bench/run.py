#!/usr/bin/env python3
"""Runs the benchmarks. docs/benchmarks.md has their method.

  bench/run.py [FLAG...]             Chronik beside Apache Kafka and other builds, or two given clusters
  bench/run.py security [FLAG...]    the cost of ACLs
  bench/run.py mirror [FLAG...]      a mirror beside MirrorMaker 2
  bench/run.py counts [SUBJECT...]   figures that hardly depend on the machine
  bench/run.py requests [FLAG...]    instructions, allocations, system calls and thread switches of small requests
  bench/run.py full-disks [FLAG...]  a rolling restart, an upgrade and the way back, on full and slow disks

CHRONIK_BIN_DIR names the folder of the program `chronik`. The exit code is 1 if a row fails or a count misses its goal.
"""

import argparse
import fnmatch
import importlib
import inspect
import pkgutil
import platform
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Collection, Mapping
from pathlib import Path

import client_jvm
import driver
import mirror
import rows
import security
from capped_disk import is_available
from clusters import BIN, RAM_DISK, ROOT, SYSTEMS, Setup
from counting import rounded
from default_clients import RECORD_BYTES_MAX, RECORD_BYTES_MIN
from full_disks import roll_on_full_disks
from machine import CORES, MEMORY_GIB, REPLICAS
from report import JIT_PERCENT_MAX, Report, table, table_line
from request_counts import count_requests
from rounds import STOP_SECONDS, Row, Session, planned_total_seconds
from trials import DISK_BYTES, LATENCY_SECONDS, sustained_bytes

SUITES = {"security": security.ROWS, "mirror": mirror.ROWS}
SECONDS, BRIEF_SECONDS, WARM_UP_SECONDS = 35 * 60, 19 * 60, 280
# Without --seconds, a run that is late gets this share of its time in addition, instead of losing its last rows.
GRACE = 0.25
# What Chronik's WALs add to the replicas of a sustained load.
WAL_FACTOR = 1.3
OUTPUT = ROOT / "target" / "bench"
# The volumes are in memory.
CLOUD_GIB = 20
CLOUD_ROWS = ["32-producers", "transactions", "single", "latency-100", "beside-bulk", "sustained", "java-keys"]
# The flags that vary the loads of default clients: the field of `Shape` that each sets, and its help.
SHAPE_FLAGS = {
    "record-bytes": ("size", f"of each event, from {RECORD_BYTES_MIN} to {RECORD_BYTES_MAX:,}; default: 1,000"),
    "partitions": ("partitions", "default: 100 with keys, and otherwise 12"),
    "producers": ("producers", "in the writes and the mix; default: 1"),
    "consumers": ("consumers", "groups of one member, or the workers of the share group; default: 1, and 3 in the mix"),
    "rate": ("rate", "records/s of the mix, and the first try for its highest rate; default: 10,000, up to 10 MB/s"),
}
# Flags that change the defaults of others.
PRESETS: dict[str, dict[str, object]] = {
    "against": {"rows": ["32-producers", "single", "bulk"], "scale": 0.3, "systems": ["chronik"]},
    "cloud": {"rows": CLOUD_ROWS, "round_trip_ms": 1},
    "brief": {"rounds": 2, "scale": 0.5, "warm_up_seconds": 170},
    "long": {"rounds": 5, "scale": 2},
    "quick": {"scale": 0.5, "attempts": 1, "warm_up_seconds": 0},
    "smoke": {
        "rounds": 1,
        "scale": 0.03,
        "attempts": 1,
        "warm_up_seconds": 0,
        "partitions_max": 100,
        "kafka_heap": "512M",
    },
}


def some_of(known: Collection[str]) -> Callable[[str], list[str]]:
    """A parser for a comma-separated list of these names, in which `*` stands for any text."""

    def parse(text: str) -> list[str]:
        found = [fnmatch.filter(known, pattern) for pattern in text.split(",")]
        if not all(found):
            raise argparse.ArgumentTypeError(f"choose from {','.join(known)}")
        return [name for names in found for name in names]

    return parse


def arguments(suite: str, known: Mapping[str, Row], words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    usual = [name for name, row in known.items() if row.is_default]
    others = [name for name in known if name not in usual]
    listed = f"default: {', '.join(usual)}" + (f"; also: {', '.join(others)}" if others else "")
    add = parser.add_argument
    add("--rows", type=some_of(known), default=usual, help=f"names, in which * is any text; {listed}")
    add("--merge", action="store_true", help="keep the other rows of the earlier results")
    add("--rounds", type=int, default=3, help="of each row, and a third as many of a long one; default: 3")
    add("--scale", type=float, default=1, help="multiplies the time and the size of each run")
    add("--seconds", type=float, help=f"ends the whole run; without it, {SECONDS} or more are only a plan")
    add("--warm-up-seconds", type=float, help=f"at most; default: {WARM_UP_SECONDS}, or less with a lower scale")
    add("--latency-seconds", type=float, help=f"of each latency row; default: {LATENCY_SECONDS:g} times the scale")
    add("--max-jit", type=float, default=JIT_PERCENT_MAX, help="JVMs are cold above this %% of compiling; at most 10")
    add("--attempts", type=int, default=10, help="of a run whose JVMs are cold; default: %(default)s")
    add("--brief", action="store_true", help="--rounds 2 --scale 0.5 --warm-up-seconds 170")
    add("--long", action="store_true", help="--rounds 5 --scale 2")
    add("--quick", action="store_true", help="--scale 0.5 --attempts 1 --warm-up-seconds 0")
    add("--smoke", action="store_true", help="only tries the rows: one tiny round, no warm-up, at most 100 partitions")
    add("--kafka-heap", default=Setup.kafka_heap, help="of each broker; default: %(default)s")
    add("--output", type=Path, default=OUTPUT, help="folder of the report")
    parser.set_defaults(partitions_max=sys.maxsize, first=None, second=None, against=None, ram_disk=False)
    parser.set_defaults(kafka_libs=Setup.kafka_libs, systems=list(SYSTEMS), cloud=None, wal_volumes=False)
    if not suite:
        shapes = parser.add_argument_group("the rows java-* and librdkafka-*")
        for flag, (name, meaning) in SHAPE_FLAGS.items():
            shapes.add_argument(f"--{flag}", dest=name, type=int, metavar="N", help=meaning)
        add_cluster_flags(parser)
    for name, defaults in PRESETS.items():
        if getattr(parser.parse_args(words), name):
            parser.set_defaults(**defaults)
    args = parser.parse_args(words)
    for name in ("scale", "rounds", "attempts", "seconds", "latency_seconds"):
        if vars(args)[name] is not None and not vars(args)[name] > 0:
            parser.error(f"--{name.replace('_', '-')} must be above 0")
    args.latency_seconds = args.latency_seconds or LATENCY_SECONDS * args.scale
    if args.warm_up_seconds is None:
        args.warm_up_seconds = WARM_UP_SECONDS * min(1, args.scale)
    args.shape_changes = shape_changes(parser, args)
    args.builds = builds(args.against or [])
    if args.against and "chronik" not in args.systems:
        parser.error("--against needs chronik in --systems")
    args.alone = not (suite or args.first) and (not args.against or "kafka" in args.systems)
    if not 0 <= args.max_jit <= JIT_PERCENT_MAX:
        parser.error(f"--max-jit must be from 0 to {JIT_PERCENT_MAX}")
    if args.cloud is not None and not (args.cloud > 0 and is_available() and not args.ram_disk):
        parser.error("--cloud needs a latency above 0, root, FUSE and loop devices, and excludes --ram-disk")
    if args.cloud and (args.scale > 1 or args.keep or CLOUD_GIB * len(args.builds) > MEMORY_GIB):
        parser.error(
            f"--cloud needs {CLOUD_GIB} GiB of memory for each cluster, and excludes --keep and --scale above 1"
        )
    if args.wal_volumes and not args.cloud:
        parser.error("--wal-volumes needs --cloud")
    if args.first or args.second:
        if not (args.first and args.second) or args.first_name == args.second_name:
            parser.error("--first and --second need each other, and different names")
        if args.against or variations(args):
            parser.error("flags for local clusters do not apply to --first and --second")
        if args.first_user and not args.first_password_file or args.second_user and not args.second_password_file:
            parser.error("a user needs a password file")
    return args


def shape_changes(parser: argparse.ArgumentParser, args: argparse.Namespace) -> dict[str, int]:
    changes = {name: vars(args)[name] for name, _ in SHAPE_FLAGS.values() if vars(args).get(name) is not None}
    for flag, (name, _) in SHAPE_FLAGS.items():
        if changes.get(name, 1) < 1:
            parser.error(f"--{flag} must be above 0")
    if not RECORD_BYTES_MIN <= changes.get("size", RECORD_BYTES_MIN) <= RECORD_BYTES_MAX:
        parser.error(f"--record-bytes must be from {RECORD_BYTES_MIN} to {RECORD_BYTES_MAX}")
    return changes


def builds(others: list[Path]) -> dict[str, Path]:
    """The folder of each build of Chronik, by its column in the report."""
    named = {f"Other {at}" if len(others) > 1 else "Other": folder for at, folder in enumerate(others, 1)}
    return {"This" if others else "Chronik": BIN, **named}


def add_cluster_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("clusters on this machine").add_argument
    against = "its `chronik` runs in turns with this one, by default in three rows and without Kafka; may be repeated"
    add("--against", type=Path, action="append", metavar="FOLDER", help=against)
    add("--systems", type=some_of(SYSTEMS), default=list(SYSTEMS), help="default: chronik,kafka; see --against")
    add("--kafka-libs", type=Path, default=Setup.kafka_libs, help="folder of Apache Kafka's jars")
    add("--kafka-setting", action="append", default=[], metavar="NAME=VALUE", help="for its brokers; may be repeated")
    add("--kafka-fsync", action="store_true", help="Kafka fsyncs before each ack in all rows, as Chronik does")
    add("--ram-disk", action="store_true", help=f"both keep their data in {RAM_DISK}")
    add("--round-trip-ms", type=float, default=0.0, help="added between the brokers of both, by a relay")
    cloud = "each broker has a volume with this latency, 125 MB/s and 3,000 requests/s, and is 1 ms from the others"
    add("--cloud", type=float, nargs="?", const=1.0, metavar="MS", help=f"{cloud}; default: 1; needs root")
    add("--wal-volumes", action="store_true", help="with --cloud, each of Chronik's WALs has a volume of its own")
    add("--keep", action="store_true", help="keep data and logs")
    add = parser.add_argument_group("two clusters of any kind that already run").add_argument
    for which in ("first", "second"):
        add(f"--{which}", metavar="HOST:PORT,...", help="its bootstrap addresses")
        add(f"--{which}-name", metavar="NAME", default=which.title(), help="its column in the report")
        add(f"--{which}-ca-file", metavar="FILE", type=Path, help="connect with TLS, and trust this PEM file")
        add(f"--{which}-user", metavar="USER", help="log in with SCRAM-SHA-512")
        add(f"--{which}-password-file", metavar="FILE", type=Path, help="has that user's password")


def variations(args: argparse.Namespace) -> list[str]:
    """The flags that make local clusters differ from the usual ones."""
    names = ("kafka_setting", "kafka_fsync", "ram_disk", "cloud", "wal_volumes", "round_trip_ms")
    flags = {name: vars(args).get(name) for name in names}
    found = [f"--{name.replace('_', '-')} {value}".removesuffix(" True") for name, value in flags.items() if value]
    return found if set(args.systems) == set(SYSTEMS) else [*found, f"--systems {args.systems[0]}"]


def first_line(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True).split("\n")[0]


def program_version(folder: Path) -> str:
    if not (folder / "chronik").is_file():
        raise SystemExit(f"no program `chronik` in {folder}: check CHRONIK_BIN_DIR and --against")
    return first_line(folder / "chronik", "--version")


def method(args: argparse.Namespace) -> list[str]:
    """What a reader needs to repeat the run. Fails if a program is missing."""
    facts = (line.partition(":") for line in Path("/proc/cpuinfo").read_text().splitlines())
    model = next((value.strip() for name, _, value in facts if name.strip() == "model name"), platform.machine())
    machine = f"{CORES} cores of {model} and {MEMORY_GIB:.0f} GiB"
    if args.first:
        lines = [f"{args.first_name}: {args.first}; {args.second_name}: {args.second}", f"Clients have {machine}."]
    else:
        programs = program_version(BIN)
        if args.against:
            programs = "; ".join(f"{name}: {program_version(one)} in {one}" for name, one in args.builds.items())
        if "kafka" in args.systems:
            if not (jar := next(args.kafka_libs.glob("kafka_2.13-*.jar"), None)):
                raise SystemExit(f"no Apache Kafka in {args.kafka_libs}: run scripts/install-test-tools.sh")
            java = " ".join(first_line("java", "--version").split()[:2])
            programs += f"; Apache Kafka {jar.stem.partition('-')[2]} on {java}, with heaps of {args.kafka_heap}"
        sharing = "Each system runs alone, and shares with its clients" if args.alone else "Clusters and clients share"
        lines = [programs, f"{sharing} {machine}."]
    flags = [*variations(args), *(["--smoke"] if args.smoke else [])]
    flags += [f"--scale {args.scale:g}"] if args.scale != 1 else []
    changes = args.shape_changes
    flags += [f"--{flag} {changes[name]}" for flag, (name, _) in SHAPE_FLAGS.items() if name in changes]
    if args.latency_seconds != LATENCY_SECONDS * args.scale:
        flags.append(f"--latency-seconds {args.latency_seconds:g}")
    return [*lines, f"Flags: {' '.join(flags)}"] if flags else lines


def check_disk(args: argparse.Namespace) -> None:
    folder = RAM_DISK if args.ram_disk else tempfile.gettempdir()
    sustained = WAL_FACTOR * REPLICAS * sustained_bytes() if "sustained" in args.rows else 0
    if (free := shutil.disk_usage(folder).free) < (needed := max(DISK_BYTES, sustained) * args.scale):
        raise SystemExit(
            f"these loads need {needed / 1e9:.1f} GB, and {folder} has {free / 1e9:.1f} GB free: "
            "set TMPDIR to another disk, or lower --scale"
        )


def compare(suite: str, words: list[str]) -> bool:
    known = SUITES.get(suite, rows.ROWS)
    args = arguments(suite, known, words)
    chosen = {name: row for name, row in known.items() if name in args.rows}
    planned = planned_total_seconds(list(chosen.values()), args)
    args.grace_seconds = 0
    if not args.seconds:
        args.seconds = max(BRIEF_SECONDS if args.brief else SECONDS, planned + STOP_SECONDS)
        args.grace_seconds = GRACE * args.seconds
    name = suite or ("given" if args.first else "against" if args.against else "cloud" if args.cloud else "report")
    report = Report(args.output / name, method(args), args.max_jit)
    if not (args.first or args.cloud):
        check_disk(args)
    if any(row.is_own_warm_up for row in chosen.values()):
        client_jvm.librdkafka()
    print(f"the run is planned for {min(planned, args.seconds) / 60:.0f} minutes", file=sys.stderr)
    report.begin(args.merge, {name: row.measures for name, row in known.items()})
    driver.build()
    Session(chosen, args, report).measure_all()
    print(report.markdown(), end="")
    print(f"the report is in {report.path}.md, .svg and .json", file=sys.stderr)
    return not any(report.results[name].failures for name in chosen)


def count(words: list[str]) -> bool:
    """Each module in bench/counts is a subject, and has a function `measure`, which may take a `scale`."""
    known = [module.name for module in pkgutil.iter_modules([str(ROOT / "bench" / "counts")])]
    parser = argparse.ArgumentParser(prog="run.py counts", description="Figures that hardly depend on the machine.")
    parser.add_argument("subjects", nargs="*", help=f"default: {' '.join(known)}")
    parser.add_argument("--output", type=Path, default=OUTPUT, help="folder of counts.md")
    parser.add_argument("--scale", type=float, default=1, help="multiplies loads in coordinators, recovery, registry")
    args = parser.parse_args(words)
    if args.scale <= 0:
        parser.error("--scale must be above 0")
    if unknown := [name for name in args.subjects if name not in known]:
        parser.error(f"no subject {unknown[0]}: choose from {', '.join(known)}")
    program_version(BIN)
    driver.build()
    args.output.mkdir(parents=True, exist_ok=True)
    all_met = True
    with (args.output / "counts.md").open("w", encoding="utf-8") as report:

        def add(text: str) -> None:
            for file in (sys.stdout, report):
                print(text, file=file, flush=True)

        add(table(["Subject", "Count", "Result", "Goal"], []))
        for name in args.subjects or known:
            began = time.monotonic()
            try:
                measure = importlib.import_module(f"counts.{name}").measure
                for one in measure(args.scale) if inspect.signature(measure).parameters else measure():
                    add(table_line([name, one.what, rounded(one.value), one.goal()]))
                    all_met &= one.is_met()
            except Exception, SystemExit:
                traceback.print_exc()
                add(table_line([name, "the measurement has failed", "", ""]))
                all_met = False
            print(f"{name} took {time.monotonic() - began:.0f} s", file=sys.stderr)
    return all_met


def main() -> None:
    # So that the clusters are stopped, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    words = sys.argv[1:]
    others = {"counts": count, "requests": count_requests, "full-disks": roll_on_full_disks}
    suite = words.pop(0) if words and words[0] in (*SUITES, *others) else ""
    sys.exit(0 if (others[suite](words) if suite in others else compare(suite, words)) else 1)


if __name__ == "__main__":
    main()
