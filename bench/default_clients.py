"""The loads of Java's and librdkafka's clients with their default settings, and their rows."""

import sys
from collections.abc import Callable, Sequence
from functools import partial
from statistics import mean
from typing import NamedTuple

import client_jvm
from counting import Figures
from latencies import RATES, search
from machine import REPLICAS
from report import CATCH_UP, DISK_RATE, FSYNC, JIT, LESS, MORE, Measure, percentiles
from rounds import Row, Stage
from trials import BULK_BYTES_MAX, SLOWEST_BYTES_PER_SECOND, TIMEOUT_SECONDS, Trials

# The names in rows, and those in the report.
CLIENTS = {"java": "Java", "librdkafka": "librdkafka"}
# The shortest event, and the longest that fits into a request of both clients.
RECORD_BYTES_MIN, RECORD_BYTES_MAX = 50, 990_000
WRITE_SECONDS, STEADY_SECONDS, COMMIT_SECONDS = 6, 10, 5
BACKLOG_BYTES, SHARED_BYTES = 600e6, 300e6
# A backlog of smaller records has as many as one of this size, so that it does not take longer to write.
COUNTED_BYTES_MIN = 250
READS = 2
# The steady mix has both of these as its limits.
STEADY_RATE, STEADY_BYTES_PER_SECOND = 10_000, 10e6
P99_MS_MAX = 50


class Shape(NamedTuple):
    """The settings of a load in bench/clients that rows and flags vary."""

    client: str
    partitions: int = 12
    size: int = 1_000
    producers: int = 1
    # Each has a group of its own, except for the workers of a share group.
    consumers: int = 1
    keyed: bool = False
    compression: str = "none"
    # Records per second of the steady mix. With 0, it follows from the size.
    rate: int = 0

    def steady_rate(self) -> int:
        return self.rate or min(STEADY_RATE, round(STEADY_BYTES_PER_SECOND / self.size))


def run(side: Trials, load: str, topic: str, shape: Shape, **more: object) -> Figures:
    settings = {"topic": topic, "replicas": REPLICAS, "timeout_seconds": TIMEOUT_SECONDS * max(1, side.factor)}
    figures = client_jvm.shared().run(side.cluster, load, {**settings, **shape._asdict(), **more}, side.on_event)
    if load in ("write", "steady"):
        side.topics[topic] += figures["count"] * shape.size
    return figures | {"per_second": figures["count"] / figures["seconds"]} | side.cpu_us_each(figures, "count")


def write_all(side: Trials, topic: str, shape: Shape, records: int, read: bool) -> Figures:
    seconds = TIMEOUT_SECONDS + records * max(shape.size, COUNTED_BYTES_MIN) / SLOWEST_BYTES_PER_SECOND
    limits = {"seconds": seconds, "timeout_seconds": seconds}
    figures = run(side, "write", topic, shape._replace(rate=0), records=records, read=read, **limits)
    if figures["count"] < records:
        raise SystemExit(f"only {figures['count']:,} of {records:,} records were written in {seconds:.0f} s")
    return figures


def records_in(side: Trials, size_bytes: float, shape: Shape) -> int:
    return max(1, round(size_bytes * side.factor / max(shape.size, COUNTED_BYTES_MIN)))


def write(side: Trials, shape: Shape) -> Figures:
    """On cloud volumes, this is a sustained load, which ends by its size."""
    records = records_in(side, BULK_BYTES_MAX, shape)
    with side.topic(shape.partitions) as topic, side.writing_back():
        side.settle()
        if side.cluster.setup.volume:
            return write_all(side, topic, shape, records, read=True)
        seconds = WRITE_SECONDS * side.factor
        return run(side, "write", topic, shape._replace(rate=0), records=records, seconds=seconds, read=True)


def steady(side: Trials, shape: Shape) -> Figures:
    """Producers that are a second behind at the end leave the rest unsent."""
    rate, seconds = shape.steady_rate(), STEADY_SECONDS * side.factor
    records = max(1, round(rate * seconds))
    with side.topic(shape.partitions, keep=True) as topic:
        side.settle()
        figures = run(side, "steady", topic, shape._replace(rate=rate), records=records, seconds=seconds + 1)
    return figures | {"unsent": records - figures["count"]}


def highest_rate(side: Trials, shape: Shape) -> Figures:
    """The figures of the steady mix at the highest rate at which its p99 holds. That rate is 0 if the lowest fails."""
    if side.is_warming_up:
        return steady(side, shape)
    # RATES suit records of 1 kB. Larger ones get the same rates in bytes.
    rates = [max(1, round(rate * shape._replace(rate=0).steady_rate() / STEADY_RATE)) for rate in RATES]
    probes: dict[int, Figures] = {}

    def holds(rate: int) -> bool:
        probe = probes[rate] = steady(side, shape._replace(rate=rate))
        print(f"  {side.name}: {rate:,} records/s, p99 {probe['tail_p99_ms']:,.0f} ms", file=sys.stderr)
        return probe["tail_p99_ms"] < P99_MS_MAX and not probe["unsent"]

    first = min(range(len(rates)), key=lambda step: abs(rates[step] - shape.steady_rate()))
    best = search(lambda step: holds(rates[step]), first)
    held = 0 if best is None else rates[best]
    # One more try halves the step.
    if held and holds(between := round(held * 2**0.25)):
        held = between
    return probes[held or rates[0]] | mean_of(list(probes.values()), JIT) | {"held_rate": held}


def backlog_of(side: Trials, shape: Shape, records: int) -> str:
    """The topic that a row's rounds read. One producer of the same client writes it, which decides its batches."""
    if shape.partitions not in side.kept:
        side.kept[shape.partitions] = side.create(shape.partitions)
        write_all(side, side.kept[shape.partitions], shape._replace(producers=1), records, read=False)
    side.fill_page_cache()
    side.settle()
    return side.kept[shape.partitions]


def backlog(side: Trials, shape: Shape) -> Figures:
    records = records_in(side, BACKLOG_BYTES, shape)
    topic = backlog_of(side, shape, records)
    reads = [run(side, "backlog", topic, shape._replace(producers=1), records=records) for _ in range(READS)]
    return mean_of(reads, *reads[0]) | {"per_second": reads[0]["count"] / mean(read["seconds"] for read in reads)}


def share(side: Trials, shape: Shape) -> Figures:
    records = records_in(side, SHARED_BYTES, shape)
    return run(side, "share", backlog_of(side, shape, records), shape, records=records)


def commits(side: Trials, shape: Shape) -> Figures:
    with side.topic(shape.partitions, keep=True) as topic:
        side.settle()
        return run(side, "commits", topic, shape, seconds=COMMIT_SECONDS * side.factor)


def mean_of(runs: Sequence[Figures], *names: str) -> Figures:
    return {name: mean(one[name] for one in runs) for name in names if name in runs[0]}


def varied(side: Trials, load: Callable[[Trials, Shape], Figures], shape: Shape) -> Figures:
    """Runs a load with the changes that flags ask for."""
    shape = shape._replace(**side.shape_changes)
    return load(side, shape._replace(partitions=side.at_most(shape.partitions)))


def rows_of(client: str, stage: Stage, label: str) -> dict[str, Row]:
    """The rows of one client, by their loads. The titles begin with `label`."""

    def row(load: Callable[[Trials, Shape], Figures], shape: Shape, seconds: int, *measures: Measure) -> Row:
        titled = [one._replace(title=f"{label}, {one.title}") for one in measures]
        probe = DISK_RATE if load is write else FSYNC if load is not backlog else ""
        return Row(stage, partial(varied, load=load, shape=shape), seconds, titled, probe=probe, is_own_warm_up=True)

    def rate(what: str, unit: str = "records") -> Measure:
        return Measure(f"{what}: {unit}/s", "per_second", MORE)

    def cpu(what: str) -> Measure:
        return Measure(f"{what}: CPU µs", "cpu_us_each", LESS)

    def written(what: str, shape: Shape) -> Row:
        return row(write, shape, 85, rate(what)._replace(detail=CATCH_UP), cpu(what))

    plain, keyed = Shape(client), Shape(client, 100, keyed=True)
    mix = keyed._replace(consumers=3)
    # The sides end at different rates, so the plot leaves out their CPU times.
    highest = Measure("highest mix: records/s", "held_rate", MORE), cpu("highest mix")._replace(better=0)
    return {
        "steady": row(steady, mix, 100, percentiles("mix: delivery", "tail"), cpu("mix")),
        "highest": row(highest_rate, mix, 190, *highest)._replace(is_long=True),
        "commits": row(commits, plain, 65, rate("commits", "commits"), cpu("commits")),
        "share": row(share, plain, 80, rate("share group"), cpu("share group")),
        "backlog": row(backlog, plain, 70, rate("backlog"), cpu("backlog")),
        "write": written("no keys", plain),
        "keys": written("keys", keyed),
        "lz4": written("lz4", keyed._replace(compression="lz4")),
    }


def rows(stage: Stage, has_tls: bool, defaults: Sequence[str]) -> dict[str, Row]:
    """The rows of both clients, with names such as `java-keys` or `librdkafka-backlog-tls`."""
    suffix, label = ("-tls", ", TLS") if has_tls else ("", "")
    return {
        f"{client}-{load}{suffix}": row._replace(is_default=f"{client}-{load}" in defaults)
        for client, name in CLIENTS.items()
        for load, row in rows_of(client, stage, name + label).items()
    }
