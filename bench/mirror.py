#!/usr/bin/env python3
"""Copies topics from Apache Kafka to Chronik, with a mirror and with MirrorMaker 2, and compares the two.

Both use the same two clusters, in turns, and every copy is read back. The peak is the rate at which a backlog is
copied. The lag is the time from when a record was due at its producer until a consumer of the copy has it.
"""

import argparse
import os
import signal
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path
from statistics import median

import driver
from clusters import BIN, CACHE, ROOT, Cluster, Setup, running
from security import Figures, cpu_seconds

RECORD_BYTES = 1024
ROUNDS_MIN = 3
TOPIC_DEADLINE_SECONDS = 120
APPLICATIONS = Setup(kafka_libs=CACHE / "applications" / "libs")
SOURCE = Setup(kafka_nodes=1, kafka_settings=["offsets.topic.replication.factor=1", "auto.create.topics.enable=false"])
TARGET = Setup(chronik_environment={"CHRONIK_BROKER_CONSUMER_GROUPS__INITIAL_REBALANCE_DELAY_MS": "0"})
# Set for throughput: by default, its batches have 16 KiB. The long session outlasts its suspensions.
MIRROR_MAKER = """
clusters = source, target
source->target.enabled = true
source->target.topics = maker-.*
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
replication.factor = 3
offset-syncs.topic.replication.factor = 1
plugin.discovery = service_load
tasks.max = 2
refresh.topics.interval.seconds = 1
emit.heartbeats.enabled = false
emit.checkpoints.enabled = false
sync.topic.acls.enabled = false
source.consumer.max.poll.records = 5000
source.consumer.receive.buffer.bytes = -1
source.consumer.allow.auto.create.topics = false
target.producer.batch.size = 524288
target.producer.linger.ms = 5
target.producer.send.buffer.bytes = -1
target.offset.storage.partitions = 1
target.status.storage.partitions = 1
target.session.timeout.ms = 60000
"""


class Copier:
    """Copies topics whose names begin with its prefix. `own` has its processes beside the two clusters."""

    title = ""
    prefix = ""

    def __init__(self, source: Cluster, target: Cluster) -> None:
        self.source = source
        self.target = target
        self.own = Cluster(target.folder, APPLICATIONS)

    def prepare(self, topic: str) -> None:
        """Creates a topic at the source. Its records are not copied yet."""
        driver.run(self.source, "create", topic, replicas=1)

    def start(self, topic: str) -> None:
        """Returns at once."""
        raise NotImplementedError

    def remove(self, topic: str) -> None:
        for cluster in (self.source, self.target):
            driver.run(cluster, "delete", topic)

    def wait_for_copy(self, topic: str) -> None:
        deadline = time.monotonic() + TOPIC_DEADLINE_SECONDS
        while topic not in subprocess.check_output(self.chronik("topic list"), text=True).split():
            if time.monotonic() > deadline:
                raise SystemExit(f"{self.title} has not created {topic} after {TOPIC_DEADLINE_SECONDS} s")
            time.sleep(0.2)
        # Leaders are elected and tasks start only now, which no run should measure.
        time.sleep(1.5)

    def chronik(self, line: str) -> list[str]:
        return [str(BIN / "chronik"), *line.split(), "--rest-url", self.target.rest_address]


class Mirror(Copier):
    title = "chronik mirror"
    prefix = "mirror"

    def start(self, topic: str) -> None:
        create = self.chronik(f"mirror create {topic} --source {self.source.bootstrap} --topics {topic}")
        self.creation = subprocess.Popen(create, stdout=subprocess.DEVNULL)

    def remove(self, topic: str) -> None:
        self.creation.wait()
        subprocess.check_output(self.chronik(f"mirror failover {topic} --yes"))
        super().remove(topic)


class MirrorMaker(Copier):
    """One process for all runs, so that its JVM gets warm. It is suspended when it is not its turn."""

    title = "MirrorMaker 2"
    prefix = "maker"

    def __init__(self, source: Cluster, target: Cluster) -> None:
        super().__init__(source, target)
        config = target.folder / "mirror-maker.properties"
        servers = f"source.bootstrap.servers = {source.bootstrap}\ntarget.bootstrap.servers = {target.bootstrap}\n"
        config.write_text(MIRROR_MAKER + servers)
        java = APPLICATIONS.java("-Xms1G", "-Xmx1G", "-XX:+UseG1GC", "-XX:-UseDynamicNumberOfCompilerThreads")
        with (target.folder / "mirror-maker.log").open("w") as log:
            main_class = "org.apache.kafka.connect.mirror.MirrorMaker"
            self.process = subprocess.Popen([*java, main_class, config], stdout=log, stderr=log)
        self.own.pids = [self.process.pid]

    def prepare(self, topic: str) -> None:
        super().prepare(topic)
        self.start(topic)
        self.wait_for_copy(topic)
        self.process.send_signal(signal.SIGSTOP)

    def start(self, topic: str) -> None:
        self.process.send_signal(signal.SIGCONT)

    def remove(self, topic: str) -> None:
        self.process.send_signal(signal.SIGSTOP)
        super().remove(topic)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


def checked(run: driver.Run, topic: str) -> Figures:
    if not run.is_sound:
        raise SystemExit(f"records of {topic} were lost, duplicated, reordered or changed, so there is no report")
    return run.figures


def copy_backlog(copier: Copier, number: int, records: int) -> Figures:
    topic = f"{copier.prefix}-{number}"
    parts = {"source": copier.source, "target": copier.target, "copier's own process": copier.own}
    used: dict[str, Figures] = {}

    def note(event: str) -> None:
        used[event] = {name: cpu_seconds(part.pids) - part.compiler_seconds() for name, part in parts.items()}
        used[event]["JIT"] = sum(part.compiler_seconds() for part in parts.values())
        if event == "watching":
            copier.start(topic)

    copier.prepare(topic)
    checked(driver.run(copier.source, "records", topic, records=records), topic)
    os.sync()
    copy = checked(driver.run_with_events(copier.target, "copy", topic, {"records": records}, note), topic)
    memory = copier.target.memory_mib() + copier.own.memory_mib()
    copier.remove(topic)
    cpu = {name: 1e3 * (used["end"][name] - before) / copy["mb"] for name, before in used["begin"].items()}
    figures = {
        "peak MB/s": copy["mb_per_second"],
        "CPU ms/MB": sum(cpu[name] for name in parts),
        **{f"of that, the {name}": cpu[name] for name in parts},
        "not counted: JIT ms/MB": cpu["JIT"],
        "MiB of target and copier": memory,
    }
    print(f"{topic}: {figures['peak MB/s']:.0f} MB/s, {figures['CPU ms/MB']:.1f} CPU ms/MB", file=sys.stderr)
    return figures


def measure_lag(copier: Copier, mb_per_second: float, seconds: float) -> Figures:
    topic, rate = f"{copier.prefix}-lag", int(mb_per_second * 1e6 / RECORD_BYTES)
    copier.prepare(topic)
    copier.start(topic)
    copier.wait_for_copy(topic)
    copier.target.wait_for_steady_disk()
    load = {"records": int(rate * seconds), "rate": rate, "groups": 1, "read_from": copier.target.bootstrap}
    figures = checked(driver.run(copier.source, "records", topic, timeout="2m", **load), topic)
    copier.remove(topic)
    return {
        "at half of its peak: MB/s": figures["mb_per_second"],
        "lag p50 ms": figures["tail_p50_ms"],
        "lag p99 ms": figures["tail_p99_ms"],
    }


def compare(copiers: tuple[Copier, Copier], deadline: float, args: argparse.Namespace) -> str:
    """Runs rounds until the deadline. The first third of them is the warm-up."""
    rounds: list[list[Figures]] = []
    while len(rounds) < ROUNDS_MIN or time.monotonic() < deadline:
        rounds.append([copy_backlog(copier, len(rounds), args.records) for copier in copiers])
    rounds = rounds[len(rounds) // 3 :]
    columns = [{name: median(one[at][name] for one in rounds) for name in rounds[0][at]} for at in (0, 1)]
    for copier, column in zip(copiers, columns, strict=True):
        column |= measure_lag(copier, column["peak MB/s"] / 2, args.lag_seconds)
    lines = [
        f"| Medians of {len(rounds)} rounds | {copiers[0].title} | {copiers[1].title} | ratio |",
        "| --- " * 4 + "|",
    ]
    for name, theirs in columns[0].items():
        ours = columns[1][name]
        ratio = f"{ours / theirs:.2f}x" if ours and theirs else "-"
        lines.append(f"| {name} | {theirs:,.1f} | {ours:,.1f} | {ratio} |")
    return "\n".join(lines) + "\n"


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__.split("\n")[0],
        epilog="CHRONIK_BIN_DIR names the folder of the program `chronik`.",
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    add = parser.add_argument
    add("--seconds", type=float, default=100, help=f"no round begins after this time; at least {ROUNDS_MIN} run")
    add("--records", type=int, default=400_000, help="of each backlog")
    add("--lag-seconds", type=float, default=8, help="duration of the load at half of the peak")
    add("--output", type=Path, default=ROOT / "target" / "bench", help="folder of the report")
    return parser.parse_args()


def main() -> None:
    args = arguments()
    deadline = time.monotonic() + args.seconds
    if not (BIN / "chronik").is_file():
        raise SystemExit(f"no program `chronik` in {BIN}: set CHRONIK_BIN_DIR")
    jar = next(APPLICATIONS.kafka_libs.glob("connect-mirror-[0-9]*.jar"), None)
    if not jar:
        raise SystemExit(f"no MirrorMaker 2 in {APPLICATIONS.kafka_libs}: run scripts/install-test-tools.sh apps")
    # So that the clusters are stopped, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    driver.build()
    version = subprocess.check_output([BIN / "chronik", "--version"], text=True).strip()
    text = (
        f"- {version}; Apache Kafka and MirrorMaker 2 of {jar.stem.rpartition('-')[2]}\n"
        f"- {os.cpu_count()} cores for everything; from one broker of Kafka to three of Chronik, with three replicas\n"
        f"- backlogs of {args.records:,} records of 1 KiB in 6 partitions, not compressed\n\n"
    )
    with (
        running("kafka", SOURCE) as source,
        running("chronik", TARGET) as target,
        closing(MirrorMaker(source, target)) as maker,
    ):
        text += compare((maker, Mirror(source, target)), deadline, args)
    print(text, end="")
    args.output.mkdir(parents=True, exist_ok=True)
    (args.output / "mirror.md").write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
