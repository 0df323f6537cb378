"""The runs at a fixed rate in which a consumer reads meanwhile, or a broker ends."""

import signal
import sys
import time
from collections.abc import Callable

from counting import Figures, load
from records import Load
from report import JIT
from trials import TIMEOUT_SECONDS, TOPIC_TIMEOUT, Trials, compiler_share

RATE = 1_000
# Not measured: clients open their connections, and consumers their fetch sessions.
LEAD_IN_SECONDS = 3
# As Java's retry.backoff.ms.
BACKOFF = "100ms"
# A JVM needs most of this to stop, start and catch up.
RESTART_SECONDS_MIN = 45
FAILOVER = Load(600, size=256, rate=200, linger="0s")

# The rates at which a p99 is tried, in records per second. Each is 1.41 times the one before.
RATES = [(500, 707)[step % 2] * 2 ** (step // 2) for step in range(25)]
FIRST_RATE = 2_000
P99_MS_MAX = 100
PROBE_SECONDS = 10
PROBES_MAX = 5
# A slow probe takes longer, until each partition has had so many records.
RECORDS_PER_PARTITION_MIN = 2


def lead_in_seconds(side: Trials) -> float:
    return min(LEAD_IN_SECONDS, side.latency_seconds / 2)


def keyed(
    side: Trials, partitions: int, seconds: float = 0, rate: int = RATE, event: Callable[[str], None] | None = None
) -> Figures:
    """Records with keys, which a consumer group reads and checks. `event` gets the topic when the lead-in is over."""
    seconds, partitions = seconds or side.latency_seconds, side.at_most(partitions)
    lead_in = max(1, round(rate * lead_in_seconds(side)))
    shape = Load(lead_in + max(1, round(rate * seconds)), partitions=partitions, groups=1, rate=rate, linger="1ms")
    flags = {"keyed": True, "resume": False, "read": False, "lead_in": lead_in, "backoff": BACKOFF}
    # A broker that an event has stopped may still be down at the end.
    flags |= {"replicas": 0} if event else {}
    topic = side.create(partitions, prime=True)

    def after_lead_in() -> None:
        if event:
            time.sleep(lead_in_seconds(side))
            event(topic)

    side.settle(steady=True)
    with side.at_begin(after_lead_in):
        figures = side.write(topic, shape, timeout=side.timeout(seconds + 2 * TIMEOUT_SECONDS), **flags)
    side.delete(topic)
    return figures


def with_restart(side: Trials, partitions: int) -> Figures:
    """A broker stops in order, starts at once, and gets its partitions back when it has caught up."""
    took: list[float] = []

    def restart(topic: str) -> None:
        began, victim = time.monotonic(), side.next_victim()
        side.cluster.stop_broker(victim, signal.SIGTERM)
        bring_back(side, victim, topic, side.at_most(partitions))
        took.append(time.monotonic() - began)

    seconds = max(side.latency_seconds, RESTART_SECONDS_MIN * min(1, 2 * side.factor))
    return of_clients(keyed(side, partitions, seconds, event=restart)) | {"restart_seconds": took[0]}


def failover(side: Trials) -> Figures:
    """The longest wait for an acknowledgement when a broker is killed. The run lasts until the last one arrives."""
    victim = side.next_victim()

    def kill() -> None:
        time.sleep(FAILOVER.records / FAILOVER.rate / 3)
        side.cluster.stop_broker(victim, signal.SIGKILL)

    with side.topic(FAILOVER.partitions) as topic:
        load(side.cluster, "elect", topic, partitions=FAILOVER.partitions, timeout=TOPIC_TIMEOUT)
        side.settle()
        with side.at_begin(kill):
            figures = side.write(topic, FAILOVER, backoff=BACKOFF, replicas=0)
        bring_back(side, victim, topic, FAILOVER.partitions)
    return {"failover_seconds": figures["ack_max_ms"] / 1e3}


def bring_back(side: Trials, victim: int, topic: str, partitions: int) -> None:
    side.cluster.start_broker(victim)
    load(side.cluster, "elect", topic, partitions=partitions, timeout=TOPIC_TIMEOUT)


def of_clients(figures: Figures) -> Figures:
    """Leaves out the cluster's CPU time. That of an ended process is lost, and a new JVM is always cold."""
    lost = (JIT, "compiler_seconds", "cluster_cpu_seconds", "cpu_ms_per_mb", "cpu_us_each")
    return {name: value for name, value in figures.items() if name not in lost}


def followed(side: Trials, partitions: int, rate: int, seconds: float = PROBE_SECONDS) -> Figures:
    """Small records go to all partitions in turn. One consumer without a group reads and checks them."""
    partitions, lead_in = side.at_most(partitions), max(1, round(rate * lead_in_seconds(side)))
    records = max(round(rate * seconds * side.factor), RECORDS_PER_PARTITION_MIN * partitions)
    with side.topic(partitions, keep=True) as topic:
        side.settle()
        shape = Load(lead_in + records, 256, partitions, rate=rate)
        return side.write(topic, shape, follow=True, read=False, lead_in=lead_in)


def highest_rate(side: Trials, partitions: int) -> Figures:
    """The figures at FIRST_RATE, and the highest of RATES at which the p99 holds. That is 0 if the lowest fails."""
    probes: dict[int, Figures] = {}

    def p99_ms(rate: int) -> float:
        return max(probes[rate]["ack_p99_ms"], probes[rate]["tail_p99_ms"])

    def holds(step: int) -> bool:
        rate = RATES[step]
        probes[rate] = followed(side, partitions, rate)
        print(f"  {side.name}: {rate:,} records/s, p99 {p99_ms(rate):,.0f} ms", file=sys.stderr)
        return p99_ms(rate) < P99_MS_MAX

    if side.at_most(partitions) not in side.kept:
        # Not judged: the first records of a new topic meet the work that its creation has left.
        followed(side, partitions, FIRST_RATE, seconds=0)
    best = search(holds, RATES.index(FIRST_RATE))
    held = {"held_rate": 0 if best is None else RATES[best], "held_p99_ms": p99_ms(RATES[best or 0])}
    return probes[FIRST_RATE] | compiler_share(list(probes.values())) | held


def search(holds: Callable[[int], bool], step: int) -> int | None:
    """The highest index of RATES that was seen to hold. None only if the lowest was tried, and has failed."""
    held, failed, stride = -1, len(RATES), 2
    for left in reversed(range(PROBES_MAX)):
        if held < 0 and not left:
            step = 0
        if holds(step):
            held = step
        else:
            failed = step
        if failed - held == 1:
            break
        if failed == len(RATES):
            step = min(held + stride, failed - 1)
        elif held < 0:
            step = max(failed - stride, 0)
        else:
            step = (held + failed) // 2
        stride = 4
    return held if held >= 0 else None
