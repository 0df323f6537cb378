"""One partition under a load that lasts as long as its caller needs. It controls `load script`."""

import json
import subprocess
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

import driver
from clusters import Cluster
from counting import administer, load

TOPIC = "aged"
POLL_SECONDS = 0.1
WAIT_SECONDS = 300


class Pace(NamedTuple):
    """Records of one size at a fixed rate. The producer does not linger, so most batches have one record."""

    size: int
    rate: int

    def seconds_for(self, size_bytes: float) -> float:
        return size_bytes / (self.size * self.rate)


PAUSE = Pace(0, 0)


class Phase(NamedTuple):
    """The records between two calls of `pace`. All of them are acknowledged."""

    records: int
    bytes: int
    p99_ms: float
    max_ms: float


class PartitionState(NamedTuple):
    leader: int
    replicas: list[int]
    isr: list[int]


def wait_until(what: str, holds: Callable[[], object], seconds: float = WAIT_SECONDS) -> None:
    deadline = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > deadline:
            raise SystemExit(f"after {seconds:.0f} s, still waiting until {what}")
        time.sleep(POLL_SECONDS)


class ScriptedPartition:
    """The only partition of TOPIC. `records` and `bytes` count what was acknowledged in the phases that have ended."""

    def __init__(self, cluster: Cluster, client: subprocess.Popen[str]) -> None:
        self.cluster, self.client = cluster, client
        self.records = self.bytes = 0

    def request(self, action: str, fields: dict[str, int]) -> dict[str, Any]:
        print(json.dumps({"action": action, **fields}), file=self.client.stdin, flush=True)
        if not (line := self.client.stdout and self.client.stdout.readline()):
            raise SystemExit(f"`load script` has ended with exit code {self.client.wait()}")
        return dict(json.loads(line))

    def count(self, response: dict[str, Any]) -> Phase:
        phase = Phase(**response)
        self.records += phase.records
        self.bytes += phase.bytes
        return phase

    def write(self, size: int, total_bytes: float) -> None:
        """Writes at full speed, during a pause."""
        self.count(self.request("write", {"size": size, "records": round(total_bytes / size)}))

    def pace(self, pace: Pace) -> Phase:
        """Begins a phase, and returns the one that this ends."""
        return self.count(self.request("pace", pace._asdict()))

    def check(self, offsets: range) -> None:
        """Fails unless the leader has each of these records, intact and at its offset."""
        faults = self.request("check", {"from": offsets.start, "records": len(offsets)})
        if any(faults.values()):
            raise SystemExit(f"the acknowledged records from {offsets.start} to {offsets.stop} have faults: {faults}")

    def describe(self) -> PartitionState:
        """Has no replicas if the cluster does not respond."""
        state = self.request("describe", {})
        return PartitionState(state["leader"], state["replicas"] or [], state["isr"] or [])

    def wait_for_isr(self, brokers: Collection[int], seconds: float = WAIT_SECONDS) -> None:
        wait_until(f"the ISR is {sorted(brokers)}", lambda: set(self.describe().isr) == set(brokers), seconds)

    def assign(self, replicas: list[int]) -> None:
        """Begins a move in Chronik."""
        administer(self.cluster, "partition", "reassign", "--yes", f"{TOPIC}:0={','.join(map(str, replicas))}")

    def lead_from(self, broker: int) -> None:
        """Makes one of Chronik's replicas the leader, so that `check` reads its files."""
        replicas = sorted(self.describe().replicas, key=lambda one: one != broker)
        self.assign(replicas)
        wait_until(f"the replicas are {replicas}", lambda: self.describe().replicas == replicas)
        load(self.cluster, "elect", TOPIC, partitions=1, timeout=f"{WAIT_SECONDS}s")


@contextmanager
def scripted_partition(cluster: Cluster, segment_bytes: int) -> Iterator[ScriptedPartition]:
    """Creates the topic, with three replicas."""
    load(cluster, "create", TOPIC, partitions=1, config=f"segment.bytes={segment_bytes}")
    command = driver.command_line(cluster, "script", TOPIC, {})
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
        try:
            yield ScriptedPartition(cluster, client)
        finally:
            client.kill()
