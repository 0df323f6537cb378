#!/usr/bin/env python3
"""Measures the goals for speed: Chronik beside Apache Kafka, or beside another build of Chronik.

Both clusters run side by side and get each load in turns. A row has a share of the time: it warms up, and then runs as
many rounds as fit. The report is saved after every round. A row that fails has no result, and the others go on.
"""

import argparse
import shutil
import signal
import sys
import tempfile
import time
import traceback
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import driver
from clusters import BIN, ROOT, Setup, running
from compare import machine, some_of, versions
from counting import Figures, rounded
from goal_report import JIT_PERCENT_MAX, KAFKA, Report, jit_percent
from goal_rows import ROWS, Row
from trials import Trials

ROUNDS_MAX = 7
# Rows plan to end this early, which leaves time for one that takes longer, and for stopping the clusters.
SPARE_SHARE = 0.07
# A row with less than this share of its usual time halves its runs, for both systems.
LATE_SHARE = 0.75
DISK_BYTES = 12e9
SHOWN = ["ack_p50_ms", "cpu_ms_per_mb", "idle_percent", "disk_busy_percent", "compiler_percent"]


class Session:
    def __init__(self, args: argparse.Namespace, report: Report, clusters: ExitStack) -> None:
        self.args = args
        self.report = report
        self.clusters = clusters
        self.began = time.monotonic()
        self.setup: Setup | None = None
        self.sides: list[Trials] = []

    def measure_all(self) -> None:
        names = [name for name in ROWS if name in self.args.rows]
        end = self.began + self.args.seconds * (1 - SPARE_SHARE)
        for at, name in enumerate(names):
            now = time.monotonic()
            share = ROWS[name].weight / sum(ROWS[left].weight for left in names[at:])
            try:
                self.measure(name, now + (end - now) * share)
            except (Exception, SystemExit) as failure:
                traceback.print_exc()
                self.report.failures[name] = str(failure)
                self.report.save(self.args.output)
                # The next row gets new clusters.
                self.setup = None

    def start_clusters(self, row: Row) -> None:
        self.clusters.close()
        clusters = [self.clusters.enter_context(running("chronik", row.setup))]
        if self.args.against:
            other = replace(row.setup, chronik_folder=self.args.against)
            clusters.append(self.clusters.enter_context(running("chronik", other)))
        elif row.is_ratio:
            clusters.append(self.clusters.enter_context(running("kafka", row.setup)))
            # In an orderly stop, the last node would wait for the controllers that have gone.
            for child in clusters[1].children:
                self.clusters.callback(child.kill)
        self.setup, self.sides = row.setup, [Trials(cluster, self.args.scale) for cluster in clusters]

    def measure(self, name: str, deadline: float) -> None:
        row, factor = ROWS[name], self.args.scale
        if row.is_ratio and not self.args.against and deadline - time.monotonic() < LATE_SHARE * factor * row.weight:
            factor /= 2
            self.report.halved.append(name)
        if row.setup is not self.setup:
            self.start_clusters(row)
        for side in self.sides:
            side.factor = factor
            side.keep_backlog(row.needs_backlog)
        if row.is_ratio:
            self.warm_up(name, deadline)
        rounds = self.report.rounds.setdefault(name, [])
        order = list(reversed(range(len(self.sides))))
        for _ in range(ROUNDS_MAX if row.is_ratio else 1):
            began = time.monotonic()
            figures = {at: self.run(name, at) for at in order}
            rounds.append([figures[at] for at in sorted(order)])
            self.report.save(self.args.output)
            order.reverse()
            # Another round starts if most of it fits.
            if time.monotonic() + 0.7 * (time.monotonic() - began) > deadline:
                return

    def warm_up(self, name: str, deadline: float) -> None:
        """Repeats the load until the JVMs are warm, while that leaves time for a round."""
        kind = ROWS[name].goals[0].figure
        for at, side in enumerate(self.sides):
            is_cold = kind not in side.warm_for or self.report.sides[at] == KAFKA
            side.warm_for.add(kind)
            while is_cold:
                began = time.monotonic()
                jit = jit_percent(self.run(name, at, is_warm_up=True))
                is_cold = jit > JIT_PERCENT_MAX and time.monotonic() + 4 * (time.monotonic() - began) < deadline

    def run(self, name: str, at: int, is_warm_up: bool = False) -> Figures:
        side, row = self.sides[at], ROWS[name]
        side.is_warming_up = is_warm_up
        figures = row.run(side)
        side.settle()
        keys = dict.fromkeys([*(goal.figure for goal in row.goals), *SHOWN])
        shown = ", ".join(f"{key} {rounded(figures[key])}" for key in keys if figures.get(key))
        what = f"{name}, {self.report.sides[at]}{', warm-up' if is_warm_up else ''}"
        print(f"{time.monotonic() - self.began:3.0f} s: {what}: {shown}", file=sys.stderr)
        return figures


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__.split("\n")[0], epilog="CHRONIK_BIN_DIR names the folder of the program `chronik`."
    )
    add = parser.add_argument
    add("--rows", type=some_of(ROWS), default=list(ROWS), help=f"default: {', '.join(ROWS)}")
    add("--seconds", type=float, default=900, help="for all rows; each runs at least one round; default: 900")
    add("--scale", type=float, default=1, help="multiplies the time and the size of each run")
    add(
        "--against",
        type=Path,
        metavar="FOLDER",
        help="its `chronik` takes Kafka's place; defaults to --rows single,32-producers,bulk --seconds 60 --scale 0.3",
    )
    add("--output", type=Path, default=ROOT / "target" / "bench", help="folder of the report")
    if parser.parse_args().against:
        parser.set_defaults(rows=["single", "32-producers", "bulk"], seconds=60, scale=0.3)
    args = parser.parse_args()
    if not args.scale > 0:
        parser.error("--scale must be above 0")
    return args


def check_needs(args: argparse.Namespace) -> None:
    for folder in (BIN, args.against or BIN):
        if not (folder / "chronik").is_file():
            raise SystemExit(f"no program `chronik` in {folder}: check CHRONIK_BIN_DIR and --against")
    if not args.against and not any(Setup.kafka_libs.glob("kafka_2.13-*.jar")):
        raise SystemExit(f"no Apache Kafka in {Setup.kafka_libs}: run scripts/install-test-tools.sh")
    for folder in {ROWS[name].setup.parent or Path(tempfile.gettempdir()) for name in args.rows}:
        if (free := shutil.disk_usage(folder).free) < (needed := DISK_BYTES * args.scale):
            raise SystemExit(
                f"these loads need {needed / 1e9:.1f} GB, and {folder} has {free / 1e9:.1f} GB free: "
                "lower --scale, or choose other --rows"
            )


def main() -> None:
    args = arguments()
    check_needs(args)
    # So that the clusters are stopped, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    driver.build()
    args.output.mkdir(parents=True, exist_ok=True)
    if args.against:
        report = Report([machine(), f"this: {BIN}; other: {args.against}"], ["This", "Other"])
    else:
        report = Report([machine(), versions(Setup.kafka_libs)], ["Chronik", KAFKA])
    if args.scale != 1:
        report.method.append(f"times and sizes of all runs are multiplied by {args.scale:g}")
    with ExitStack() as clusters:
        Session(args, report, clusters).measure_all()
    print(report.markdown(), end="")
    print(f"the report is in {args.output}", file=sys.stderr)
    sys.exit(1 if report.failures else 0)


if __name__ == "__main__":
    main()
