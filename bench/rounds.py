"""Takes the rounds of any comparison: starts its clusters, warms them up, and gives them each load.

The clusters of a pass run side by side, and get each load in turns. Chronik and Kafka each have a pass of their own: an
idle Kafka takes CPU time, and cannot be suspended without losing its brokers' sessions. Other comparisons have one.
Several builds of Chronik share their pass.
"""

import signal
import sys
import time
import traceback
from argparse import Namespace
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from itertools import cycle
from math import ceil
from typing import Any, NamedTuple

import latencies
import machine
from counting import Figures, rounded
from report import DISK_RATE, FSYNC, JIT, ROUNDS_MIN, Measure, Report, Result
from trials import HEALTH_TIMEOUT, Trials

# The warm-up ends early once the compilers have had less than this percentage in each of its loads.
WARM_PERCENT = 6
# Beside a cluster without JVMs, only that of the clients has to get warm. It gets this share of the warm-up's time.
CLIENT_WARM_UP_SHARE = 0.3
# For stopping the clusters and deleting their files.
STOP_SECONDS = 45
# The share of a row's time that does not follow the scale, such as that for creating topics.
FIXED_SHARE = 0.3
SHOWN = ["ack_p50_ms", "catch_up_ms", "cores_busy_percent", "disk_busy_percent", JIT]
PROBES = {FSYNC: machine.fsync_ms, DISK_RATE: machine.replica_mb_per_second}

# The warm-up. A JVM compiles only the branches that it has seen, and compiles a method again when it meets a new one.
MIX: dict[str, Callable[[Trials], Figures]] = {
    "100 partitions": lambda side: side.bulk(100, seconds=1.5),
    "fsync": lambda side: side.bulk(seconds=1, fsync=True),
    "bulk": lambda side: side.bulk(seconds=2),
    "a group on 200 partitions": lambda side: latencies.keyed(side, 200, seconds=2, rate=2_000),
    "transactions of 8 producers": lambda side: side.transactions(8),
    "transactions": Trials.transactions,
    "32 producers": Trials.small_producers,
    "single records": Trials.single,
}


class Stage(NamedTuple):
    """Clusters that run side by side. Neighbouring rows with the same stage share them."""

    start: Callable[[ExitStack, Namespace], Sequence[Trials]]
    has_warm_up: bool = False


class Row(NamedTuple):
    stage: Stage
    # Gets a side of that stage.
    run: Callable[[Any], Figures]
    # About the time of both sides on two slow cores: for three rounds, or one of a long row.
    seconds: int
    measures: list[Measure]
    # Why it cannot run against given addresses.
    needs: str = ""
    is_default: bool = True
    # Whether what it leaves behind would disturb the rows before it, if they ran again.
    disturbs: bool = False
    # The limit of the disk that is measured before it: a key of PROBES.
    probe: str = ""
    # Whether it has fewer rounds: see `rounds_of`.
    is_long: bool = False
    # Whether each run takes --latency-seconds, which `seconds` leaves out.
    lasts_latency_seconds: bool = False
    wants_warm_up: bool = True
    # Whether the warm-up runs this row's load for it, in place of MIX. That also warms the JVM of its clients.
    is_own_warm_up: bool = False


class OutOfTime(BaseException):
    """The time of the whole run is over. This passes the handlers of a row's failure."""


def rounds_of(row: Row, args: Namespace) -> int:
    """A long row has a third of the rounds, unless a ratio is taken within each round."""
    return ceil(args.rounds / 3) if row.is_long and args.alone else int(args.rounds)


def planned_seconds(rows: Sequence[Row], args: Namespace) -> float:
    """For one side."""
    factor = FIXED_SHARE + (1 - FIXED_SHARE) * args.scale

    def round_seconds(row: Row) -> float:
        loads = 2 * args.latency_seconds if row.lasts_latency_seconds else 0
        return float(loads + row.seconds * factor / (1 if row.is_long else 3))

    return sum(rounds_of(row, args) * round_seconds(row) for row in rows) / 2


def sides_by_pass(args: Namespace) -> dict[str, list[str]]:
    """The names of the sides. Kafka is last, so that its warm-up can have the time that is left."""
    if not args.alone:
        # Other comparisons have two sides, whose names only their stage has.
        return {"": list(args.builds) if args.against else ["", ""]}
    sides = {"Chronik": list(args.builds), "Kafka": ["Kafka"]}
    return {name: names for name, names in sides.items() if name.lower() in args.systems}


def planned_total_seconds(rows: Sequence[Row], args: Namespace) -> float:
    """For all sides, with the warm-ups."""
    warm_ups = len({row.stage for row in rows if row.stage.has_warm_up}) * bool(args.first or "kafka" in args.systems)
    warm_ups_of_clients = CLIENT_WARM_UP_SHARE * len({row.stage for row in rows if row.is_own_warm_up})
    side_count = sum(map(len, sides_by_pass(args).values()))
    return float(side_count * planned_seconds(rows, args) + (warm_ups + warm_ups_of_clients) * args.warm_up_seconds)


class Session:
    def __init__(self, rows: Mapping[str, Row], args: Namespace, report: Report) -> None:
        self.rows = rows
        self.args = args
        self.report = report
        self.began = time.monotonic()
        self.end: float = self.began + max(args.seconds - STOP_SECONDS, args.seconds / 2)
        self.passes = sides_by_pass(args)
        self.pass_name = ""
        self.clusters = ExitStack()
        self.stage: Stage | None = None
        self.sides: Sequence[Trials] = []
        self.cold: list[Trials] = []
        self.has_failed = False

    def measure_all(self) -> None:
        def time_is_over(*_: object) -> None:
            raise OutOfTime

        for name, row in self.rows.items():
            self.report.results[name] = Result(
                row.measures,
                runs={},
                failures=dict.fromkeys(self.passes, "the run ended before it"),
                paired_count=len(next(iter(self.passes.values()))),
                is_trial=self.args.rounds < ROUNDS_MIN,
            )
        signal.signal(signal.SIGALRM, time_is_over)
        with self.clusters:
            signal.setitimer(signal.ITIMER_REAL, self.end - time.monotonic() + self.args.grace_seconds)
            try:
                for pass_name in self.passes:
                    self.pass_name, self.stage = pass_name, None
                    for name, rows_left in self.schedule():
                        self.try_row(name, rows_left)
            except OutOfTime:
                self.say("the time is over: raise --seconds, or run the missing --rows with --merge")
            finally:
                signal.setitimer(signal.ITIMER_REAL, 0)
                self.report.save()

    def schedule(self) -> Iterator[tuple[str, list[Row]]]:
        """Each row, with those that are left. A cold row gets a second turn if time allows, with warmer JVMs."""
        names, rows = list(self.rows), list(self.rows.values())
        calm = next((at for at, row in enumerate(rows) if row.disturbs), len(rows))
        yield from ((names[at], rows[at:]) for at in range(calm))
        for name in names[: calm - 1 if calm else 0]:
            rows_left = [self.rows[name], *rows[calm:]]
            is_cold = self.report.results[name].jit_percent() > self.args.max_jit and self.args.attempts > 1
            if is_cold and self.rows[name].stage is self.stage and self.spare_seconds(rows_left) > 0:
                yield name, rows_left
        yield from ((names[at], rows[at:]) for at in range(calm, len(rows)))

    def try_row(self, name: str, rows_left: Sequence[Row]) -> None:
        row, result = self.rows[name], self.report.results[name]
        if row.needs and self.args.first:
            result.failures, result.omission = {}, f"it needs {row.needs}"
            return
        try:
            self.prepare(row.stage)
            if row.wants_warm_up:
                self.warm_up_all(rows_left)
            result.failures[self.pass_name] = "the run ended during it"
            # A row may spend half of the spare time on repeating cold runs, and the last row all of it.
            self.measure(name, result, self.spare_seconds(rows_left) / min(2, len(rows_left)))
            del result.failures[self.pass_name]
        except (Exception, SystemExit) as failure:
            traceback.print_exc()
            result.failures[self.pass_name], self.has_failed = str(failure) or type(failure).__name__, True
            # The sides keep their columns.
            for side in filter(None, self.passes[self.pass_name]):
                result.runs.setdefault(side, [])
        self.report.save()

    def spare_seconds(self, rows_left: Sequence[Row]) -> float:
        later = list(self.passes.values())[list(self.passes).index(self.pass_name) + 1 :]
        needed = len(self.passes[self.pass_name]) * planned_seconds(rows_left, self.args)
        needed += sum(map(len, later)) * planned_seconds(list(self.rows.values()), self.args)
        return self.end - time.monotonic() - needed

    def prepare(self, stage: Stage) -> None:
        """Leaves healthy clusters without topics. A warm JVM is kept if it has survived a failure."""
        if stage is not self.stage:
            self.stage = None
            self.clusters.close()
            self.sides = stage.start(self.clusters, Namespace(**vars(self.args) | {"systems": self.systems()}))
            for side in self.sides:
                side.factor, side.partitions_max = self.args.scale, self.args.partitions_max
                side.latency_seconds, side.shape_changes = self.args.latency_seconds, self.args.shape_changes
                if not side.cluster.is_local:
                    self.clusters.callback(leave, side)
            self.stage, self.has_failed, self.cold = stage, False, list(self.sides)
        try:
            for side in self.sides:
                if not self.has_failed:
                    side.release()
        except SystemExit:
            self.has_failed = True
        if self.has_failed:
            self.cold = [side for side in self.sides if side.recover() or side in self.cold]
            self.has_failed = False

    def systems(self) -> list[str]:
        return [self.pass_name.lower()] if self.pass_name else list(self.args.systems)

    def warm_up_all(self, rows_left: Sequence[Row]) -> None:
        cold, self.cold = self.cold, []
        rows = {name: row for name, row in self.rows.items() if row.stage is self.stage and row.stage.has_warm_up}
        mix = {name: row.run for name, row in rows.items() if row.is_own_warm_up}
        seconds = self.args.warm_up_seconds
        # A given cluster may have JVMs whose compilers cannot be seen, so it gets the whole time.
        if not any(side.cluster.has_jvm or not side.cluster.is_local for side in cold):
            seconds *= CLIENT_WARM_UP_SHARE
        elif any(row.wants_warm_up and not row.is_own_warm_up for row in rows.values()):
            mix = MIX | mix
        seconds = min(seconds, self.spare_seconds(rows_left) + self.args.grace_seconds / 2)
        for side in cold if mix else []:
            self.warm_up(side, mix, seconds / len(cold))

    def warm_up(self, side: Trials, mix: Mapping[str, Callable[[Trials], Figures]], seconds: float) -> None:
        deadline = time.monotonic() + seconds
        shares: deque[float] = deque([100] * len(mix), len(mix))
        side.is_warming_up = True
        try:
            with side.cluster.compilers_first():
                for name, run in cycle(mix.items()):
                    if time.monotonic() >= deadline or max(shares) < WARM_PERCENT:
                        break
                    try:
                        if name in self.rows and self.rows[name].is_own_warm_up:
                            # A row expects no topics but its own.
                            side.release()
                        figures = run(side)
                    except Exception, SystemExit:
                        traceback.print_exc()
                        side.recover()
                    else:
                        self.say(f"warm-up, {side.name}, {name}", figures)
                        shares.append(figures.get(JIT, 100))
            side.release()
        finally:
            side.is_warming_up = False

    def measure(self, name: str, result: Result, spare_seconds: float) -> None:
        row = self.rows[name]
        order = list(reversed(self.sides))
        limits = {side.name: probe(row, side) for side in self.sides}
        result.runs |= {side.name: [] for side in self.sides}
        for number in range(1, rounds_of(row, self.args) + 1):
            figures: dict[str, Figures] = {}
            for side in order:
                for attempt in range(1, self.args.attempts + 1):
                    began = time.monotonic()
                    run = figures[side.name] = row.run(side) | limits[side.name]
                    self.say(f"{name}, round {number}, {side.name}", run, *(one.figure for one in row.measures))
                    took = time.monotonic() - began
                    if run.get(JIT, 0) <= self.args.max_jit or attempt == self.args.attempts or spare_seconds < took:
                        break
                    spare_seconds -= took
                    self.say(f"{name} is repeated, since the JVMs of {side.name} were cold")
            for side_name, run in figures.items():
                result.runs[side_name].append(run)
            self.report.save()
            order.reverse()

    def say(self, what: str, figures: Figures | None = None, *names: str) -> None:
        found = {name: figures[name] for name in (*names, *SHOWN) if figures and name in figures}
        shown = "".join(f", {name} {rounded(value)}" for name, value in found.items())
        print(f"{time.monotonic() - self.began:4.0f} s: {what}{shown}", file=sys.stderr)


def probe(row: Row, side: Trials) -> Figures:
    if not row.probe or not side.cluster.is_local:
        return {}
    side.settle()
    return {row.probe: PROBES[row.probe](side.cluster.disks)}


def leave(side: Trials) -> None:
    """Removes the run's topics from a given cluster."""
    try:
        side.release(HEALTH_TIMEOUT)
    except SystemExit:
        print(f"warning: {side.name} may still have these topics: {', '.join(side.topics)}", file=sys.stderr)
