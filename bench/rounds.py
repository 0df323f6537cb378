"""Takes the rounds of any comparison: starts its clusters, warms them up, and gives them each load in turns."""

import signal
import sys
import time
import traceback
from argparse import Namespace
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from itertools import cycle
from typing import Any, NamedTuple

from counting import Figures, rounded
from report import JIT, Goal, Report, Result
from trials import HEALTH_TIMEOUT, MIX, Trials

# The warm-up ends early once the compilers have had less than this percentage in each of its loads.
WARM_PERCENT = 6
# For stopping the clusters and deleting their files.
STOP_SECONDS = 45
SHOWN = ["ack_p50_ms", "idle_percent", "disk_busy_percent", JIT]


class Stage(NamedTuple):
    """Clusters that run side by side. Neighbouring rows with the same stage share them."""

    start: Callable[[ExitStack, Namespace], Sequence[Trials]]
    has_warm_up: bool = False


class Row(NamedTuple):
    stage: Stage
    # Gets a side of that stage.
    run: Callable[[Any], Figures]
    # About the time of three rounds on two slow cores.
    seconds: int
    goals: list[Goal]
    # Why it cannot run against given addresses.
    needs: str = ""
    is_default: bool = True
    # Whether what it leaves behind would disturb the rows before it, if they ran again.
    disturbs: bool = False


class OutOfTime(BaseException):
    """The time of the whole run is over. This passes the handlers of a row's failure."""


def planned_seconds(rows: Sequence[Row], args: Namespace) -> float:
    return float(sum(row.seconds for row in rows) * max(args.scale, 0.5) * args.rounds / 3)


class Session:
    def __init__(self, rows: Mapping[str, Row], args: Namespace, report: Report) -> None:
        self.rows = rows
        self.args = args
        self.report = report
        self.began = time.monotonic()
        self.end: float = self.began + max(args.seconds - STOP_SECONDS, args.seconds / 2)
        self.clusters = ExitStack()
        self.stage: Stage | None = None
        self.sides: Sequence[Trials] = []
        self.has_failed = False

    def measure_all(self) -> None:
        def time_is_over(*_: object) -> None:
            raise OutOfTime

        for name, row in self.rows.items():
            self.report.results[name] = Result(row.goals, failure="the run ended before it")
        signal.signal(signal.SIGALRM, time_is_over)
        with self.clusters:
            signal.setitimer(signal.ITIMER_REAL, self.end - time.monotonic())
            try:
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
        row = self.rows[name]
        result = self.report.results[name] = Result(row.goals, failure="the run ended before it")
        if row.needs and self.args.first:
            result.failure, result.omission = "", f"it needs {row.needs}"
            return
        try:
            self.prepare(row.stage, rows_left)
            result.sides, result.failure = [side.name for side in self.sides], "the run ended during it"
            # A row may spend half of the spare time on repeating cold runs, and the last row all of it.
            self.measure(name, result, self.spare_seconds(rows_left) / min(2, len(rows_left)))
            result.failure = ""
        except (Exception, SystemExit) as failure:
            traceback.print_exc()
            result.failure, self.has_failed = str(failure) or type(failure).__name__, True
        self.report.save()

    def spare_seconds(self, rows_left: Sequence[Row]) -> float:
        return self.end - time.monotonic() - planned_seconds(rows_left, self.args)

    def prepare(self, stage: Stage, rows_left: Sequence[Row]) -> None:
        """Leaves healthy, warm clusters without topics. A warm JVM is kept if it has survived a failure."""
        new: Sequence[Trials] = []
        if stage is not self.stage:
            self.stage = None
            self.clusters.close()
            new = self.sides = stage.start(self.clusters, self.args)
            for side in self.sides:
                side.factor, side.partitions_max, side.sides = self.args.scale, self.args.partitions_max, self.sides
                if not side.cluster.is_local:
                    self.clusters.callback(leave, side)
            self.stage, self.has_failed = stage, False
        try:
            for side in self.sides:
                if not self.has_failed:
                    side.release()
        except SystemExit:
            self.has_failed = True
        if self.has_failed:
            new = [side for side in self.sides if side.recover()]
            self.has_failed = False
        cold = [side for side in new if stage.has_warm_up and (side.cluster.has_jvm or not side.cluster.is_local)]
        seconds = min(self.args.warm_up_seconds * min(1, self.args.scale), self.spare_seconds(rows_left))
        for side in cold:
            self.warm_up(side, seconds / len(cold))

    def warm_up(self, side: Trials, seconds: float) -> None:
        """A given cluster may have JVMs whose compilers cannot be seen, so it gets the whole time."""
        deadline = time.monotonic() + seconds
        shares: deque[float] = deque([100] * len(MIX), len(MIX))
        side.is_warming_up = True
        try:
            with side.cluster.compilers_first():
                for name, run in cycle(MIX.items()):
                    if time.monotonic() >= deadline or max(shares) < WARM_PERCENT:
                        break
                    try:
                        figures = run(side)
                    except (Exception, SystemExit):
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
        for number in range(1, self.args.rounds + 1):
            figures: dict[str, Figures] = {}
            for side in order:
                for attempt in range(1, self.args.attempts + 1):
                    began = time.monotonic()
                    run = figures[side.name] = row.run(side)
                    self.say(f"{name}, round {number}, {side.name}", run, *(goal.figure for goal in row.goals))
                    took = time.monotonic() - began
                    if run.get(JIT, 0) <= self.args.max_jit or attempt == self.args.attempts or spare_seconds < took:
                        break
                    spare_seconds -= took
                    self.say(f"{name} is repeated, since the JVMs of {side.name} were cold")
            result.rounds.append([figures[side] for side in result.sides])
            self.report.save()
            order.reverse()

    def say(self, what: str, figures: Figures | None = None, *names: str) -> None:
        found = {name: figures[name] for name in (*names, *SHOWN) if figures and name in figures}
        shown = "".join(f", {name} {rounded(value)}" for name, value in found.items())
        print(f"{time.monotonic() - self.began:4.0f} s: {what}{shown}", file=sys.stderr)


def leave(side: Trials) -> None:
    """Removes the run's topics from a given cluster."""
    try:
        side.release(HEALTH_TIMEOUT)
    except SystemExit:
        print(f"warning: {side.name} may still have these topics: {', '.join(side.topics)}", file=sys.stderr)
