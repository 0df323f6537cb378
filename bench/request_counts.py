"""`run.py requests`: what one small request costs the whole cluster, in counts that do not drift with the machine.

docs/contributing/counts.md has the method.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from statistics import median
from typing import NamedTuple

import callgrind
import driver
from callgrind import Callgrind
from clusters import BIN, RAM_DISK, Setup, running
from counting import load, rounded, variables
from kernel_events import KernelEvents
from report import table
from request_profile import write_profile
from tallies import Measure, Tally, combined, total

TOPIC = "counted"
# With more, chance decides whether a commit arrives on its coordinator's shard or has to wake a second one.
SHARDS = 1
# Callgrind stalls a service while it translates code or writes a dump, which must not start an election. The
# controller's sample is too rare to be in every window, so it could not be subtracted.
SETTINGS = {
    "broker": {"worker-threads": SHARDS, "replication.peer-silence-ms": 30_000},
    "gateway": {"worker-threads": SHARDS},
    "controller": {"session-timeout-ms": 30_000, "sample-interval-ms": 3_600_000},
}
# A service sets this itself, but only after its first seconds (crates/service/src/memory/heap.rs).
WARM_HEAP = {"MIMALLOC_PURGE_DELAY": "10000"}
WINDOW_MS, LEAD_IN_MS = 3_000, 600
SHOWN = [Measure.INSTRUCTIONS, Measure.ALLOCATIONS, Measure.SYSTEM_CALLS, Measure.SWITCHES]


class Series(NamedTuple):
    """The steps of `load requests`. Each has its responses before the next begins."""

    # Below 25 ms, each append carries the commit of the previous one, and no timer sends that.
    interval_ms: int = 15
    batches: int = 0
    consumers: int = 0
    commits: bool = False


IDLE, PRODUCE, COMMIT = Series(), Series(batches=1), Series(commits=True)
TAIL, STEADY = PRODUCE._replace(consumers=1), Series(interval_ms=200, batches=30, consumers=3)


class Request(NamedTuple):
    """Its cost is what a step of `series` adds to one of `base`."""

    series: Series
    base: Series
    # Each step must send so many requests of this API.
    api: str
    in_step: int = 1
    partitions: int = 1


REQUESTS = {
    "produce": Request(PRODUCE, IDLE, "Produce"),
    "fetch": Request(TAIL, PRODUCE, "Fetch"),
    "commit": Request(COMMIT, IDLE, "OffsetCommit"),
    "steady": Request(STEADY, IDLE, "Produce", in_step=3, partitions=100),
}
USUAL = ["produce", "fetch", "commit"]
# The cost of each request in each round.
type Costs = dict[str, list[Tally]]


class Window(NamedTuple):
    tally: Tally
    seconds: float
    steps: int
    # What the clients have sent, by API.
    sent: Mapping[str, int]


def send(client: subprocess.Popen[str], series: Series, steps: int) -> dict[str, int]:
    """Returns the requests that the steps have taken, by API."""
    print(json.dumps({**series._asdict(), "steps": steps}), file=client.stdin, flush=True)
    if not (line := client.stdout and client.stdout.readline()):
        raise SystemExit(f"`load requests` has ended with exit code {client.wait()}")
    return dict(json.loads(line))


class CountedCluster:
    """A cluster with its clients and its meter."""

    def __init__(self, client: subprocess.Popen[str], meter: Callgrind | KernelEvents) -> None:
        self.client, self.meter = client, meter

    def window(self, series: Series) -> Window:
        """The lead-in opens the series' connections, and lets the work of the previous one end."""
        send(self.client, series, LEAD_IN_MS // series.interval_ms)
        steps = WINDOW_MS // series.interval_ms
        sent: dict[str, int] = {}
        tally, seconds = self.meter.count(lambda: sent.update(send(self.client, series, steps)))
        return Window(tally, seconds, steps, sent)

    def round(self, requests: Mapping[str, Request]) -> Iterator[tuple[str, Tally]]:
        needed = dict.fromkeys(
            [IDLE, *(one for request in requests.values() for one in (request.base, request.series))]
        )
        windows = {series: self.window(series) for series in needed}
        idle = windows[IDLE]
        per_step = {
            series: combined([(1 / one.steps, one.tally), (-one.seconds / idle.seconds / one.steps, idle.tally)])
            for series, one in windows.items()
        }
        for name, request in requests.items():
            window = windows[request.series]
            if window.sent.get(request.api) != window.steps * request.in_step:
                raise SystemExit(f"{name}: {window.steps} steps have sent {window.sent}")
            share = 1 / request.in_step
            cost = combined([(share, per_step[request.series]), (-share, per_step[request.base])])
            yield name, by_service(cost, per_step[request.series], has_one_leader=request.partitions == 1)


def by_service(cost: Tally, step: Tally, has_one_leader: bool) -> Tally:
    """The leader is the broker that has done the most in a step."""
    brokers = {key.process for key in step if key.process.startswith("broker")}
    busiest = max(
        brokers, key=lambda one: total(step, Measure.INSTRUCTIONS, one) + total(step, Measure.SYSTEM_CALLS, one)
    )

    def service(process: str) -> str:
        if process in brokers and has_one_leader:
            return "leader" if process == busiest else "followers"
        return "brokers" if process in brokers else process.partition("-")[0]

    return combined([(1, cost)], service)


def schedule_in_order(pids: Iterable[int], priority: int) -> None:
    """Gives all threads one core and one real-time priority, which new threads inherit.

    They then run in the order of their wake-ups, and each until it waits. So neither other programs nor the number of
    cores decide which events a thread finds together.
    """
    core = max(os.sched_getaffinity(0))
    for task in (task for pid in pids for task in Path(f"/proc/{pid}/task").iterdir()):
        with suppress(ProcessLookupError):
            os.sched_setaffinity(int(task.name), [core])
            os.sched_setscheduler(int(task.name), os.SCHED_FIFO, os.sched_param(priority))


@contextmanager
def counted_cluster(folder: Path, meter: type[Callgrind | KernelEvents], partitions: int) -> Iterator[CountedCluster]:
    settings = dict(one for role, values in SETTINGS.items() for one in variables(role, values))
    setup = Setup(
        chronik_folder=folder,
        chronik_flags=["--controllers=1"],
        chronik_environment=settings | WARM_HEAP,
        service_prefix=callgrind.PREFIX if meter is Callgrind else (),
        # On a disk, the three fsyncs end in any order, and that decides which events share a wake-up.
        parent=RAM_DISK,
    )
    with running("chronik", setup) as cluster:
        load(cluster, "create", TOPIC, partitions=partitions)
        command = driver.command_line(cluster, "requests", TOPIC, {"partitions": partitions})
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
            try:
                # Before the meter slows the services, the group forms and each partition gets its files.
                send(client, PRODUCE, partitions)
                send(client, COMMIT, 1)
                services = {one["pid"]: one["name"] for one in cluster.processes}
                started = meter(cluster.folder, services)
                # The clients run only when no service has work left, so requests never overlap.
                schedule_in_order(services, priority=2)
                schedule_in_order([client.pid], priority=1)
                yield CountedCluster(client, started)
            finally:
                client.kill()


def count_build(folder: Path, names: list[str], rounds: int) -> Costs:
    costs: Costs = {name: [{} for _ in range(rounds)] for name in names}
    for partitions in sorted({REQUESTS[name].partitions for name in names}):
        requests = {name: REQUESTS[name] for name in names if REQUESTS[name].partitions == partitions}
        for meter in (KernelEvents, Callgrind):
            with counted_cluster(folder, meter, partitions) as counted:
                for turn in range(rounds):
                    for name, cost in counted.round(requests):
                        costs[name][turn] |= cost
    return costs


def typical(rounds: list[Tally], measure: Measure, service: str | None = None) -> float:
    return median(total(one, measure, service) for one in rounds)


def with_spread(rounds: list[Tally], measure: Measure) -> str:
    totals = [total(one, measure) for one in rounds]
    spread = f" ±{(max(totals) - min(totals)) / 2 / median(totals):.1%}" if len(totals) > 1 else ""
    return rounded(median(totals)) + spread


def signed(count: float) -> str:
    """A service without work for a request can be a little below its idle cost."""
    return f"-{rounded(-count)}" if count < 0 else rounded(count)


def counts_table(costs: Costs) -> str:
    rows = []
    for name, rounds in costs.items():
        rows.append([name, "**all**", *(with_spread(rounds, measure) for measure in SHOWN)])
        for service in sorted({key.process for key in rounds[0]}):
            rows.append(["", service, *(signed(typical(rounds, measure, service)) for measure in SHOWN)])
    return table(["Request", "Service", *(measure.capitalize() for measure in SHOWN)], rows)


def ratios_table(this: Costs, other: Costs) -> str:
    rows = ([name, *(f"{typical(this[name], one) / typical(other[name], one):.2f}" for one in SHOWN)] for name in this)
    return table(["This build over the other", *(measure.capitalize() for measure in SHOWN)], rows)


def arguments(words: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="run.py requests", description="What one small request costs the cluster.")
    add = parser.add_argument
    add("requests", nargs="*", choices=list(REQUESTS), help=f"default: {' '.join(USUAL)}")
    add("--against", type=Path, metavar="FOLDER", help="also count the `chronik` in this folder, and print the ratios")
    add("--rounds", type=int, default=3, help="a count is their median; default: %(default)s")
    add("--profiles", type=Path, metavar="FOLDER", help="write this build's counts by function and by thread there")
    args = parser.parse_args(words)
    if args.rounds < 1:
        parser.error("--rounds must be above 0")
    for folder in (BIN, args.against):
        if folder and not (folder / "chronik").is_file():
            parser.error(f"no program `chronik` in {folder}: check CHRONIK_BIN_DIR and --against")
    if os.geteuid():
        parser.error("the kernel's tracepoints and a real-time priority need root")
    if not (callgrind.TOOLS / "valgrind").is_file():
        parser.error("Valgrind is missing: run scripts/install-test-tools.sh counters")
    return args


def count_requests(words: list[str]) -> bool:
    args = arguments(words)
    driver.build()

    def count_and_print(folder: Path) -> Costs:
        began = time.monotonic()
        costs = count_build(folder, args.requests or USUAL, args.rounds)
        print(f"{folder / 'chronik'}:\n\n{counts_table(costs)}\n", flush=True)
        print(f"counting took {time.monotonic() - began:.0f} s", file=sys.stderr)
        return costs

    this = count_and_print(BIN)
    if args.profiles:
        for name, rounds in this.items():
            write_profile(args.profiles, name, combined((1 / len(rounds), one) for one in rounds))
    if args.against:
        print(ratios_table(this, count_and_print(args.against)))
    return True
