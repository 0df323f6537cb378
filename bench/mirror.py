"""`make bench ARGS=mirror`: topics are copied from Apache Kafka to Chronik, by a mirror and by MirrorMaker 2.

Both use the same two clusters, in turns, and every copy is read back. The peak is the rate at which a backlog is
copied. The lag is the time from when a record was due at its producer until a consumer of the copy has it.
"""

import os
import signal
import subprocess
import time
from argparse import Namespace
from contextlib import ExitStack, closing
from dataclasses import replace

import driver
from clusters import BIN, CACHE, JVM_FLAGS, Cluster, Setup, running
from counting import Figures, load, load_with_events
from report import JIT, LESS, MORE, Measure
from rounds import Row, Stage
from trials import Trials

RECORD_BYTES = 1024
RECORDS = 400_000
# The copy of a smaller backlog can end before its start is seen.
RECORDS_MIN = 50_000
LAG_SECONDS = 8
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


class Copier(Trials):
    """Copies topics whose names begin with its prefix. `own` has its processes beside the two clusters."""

    def __init__(self, name: str, prefix: str, source: Cluster, target: Cluster) -> None:
        super().__init__(name, target)
        self.prefix = prefix
        self.source = source
        self.own = Cluster(target.folder, APPLICATIONS)

    def prepare(self, topic: str) -> None:
        """Creates a topic at the source. Its records are not copied yet."""
        driver.run(self.source, "create", topic, replicas=1)

    def start(self, topic: str) -> None:
        """Returns at once."""
        raise NotImplementedError

    def remove(self, topic: str) -> None:
        for cluster in (self.source, self.cluster):
            driver.run(cluster, "delete", topic)

    def wait_for_copy(self, topic: str) -> None:
        deadline = time.monotonic() + TOPIC_DEADLINE_SECONDS
        while topic not in subprocess.check_output(self.chronik("topic list"), text=True).split():
            if time.monotonic() > deadline:
                raise SystemExit(f"{self.name} has not created {topic} after {TOPIC_DEADLINE_SECONDS} s")
            time.sleep(0.2)
        # Leaders are elected and tasks start only now, which no run should measure.
        time.sleep(1.5)

    def chronik(self, line: str) -> list[str]:
        return [str(BIN / "chronik"), *line.split(), "--rest-url", self.cluster.rest_address]


class Mirror(Copier):
    def start(self, topic: str) -> None:
        create = self.chronik(f"mirror create {topic} --source {self.source.bootstrap} --topics {topic}")
        self.creation = subprocess.Popen(create, stdout=subprocess.DEVNULL)

    def remove(self, topic: str) -> None:
        self.creation.wait()
        subprocess.check_output(self.chronik(f"mirror failover {topic} --yes"))
        super().remove(topic)


class MirrorMaker(Copier):
    """One process for all runs, so that its JVM gets warm. It is suspended when it is not its turn."""

    def __init__(self, source: Cluster, target: Cluster) -> None:
        super().__init__("MirrorMaker 2", "maker", source, target)
        config = target.folder / "mirror-maker.properties"
        servers = f"source.bootstrap.servers = {source.bootstrap}\ntarget.bootstrap.servers = {target.bootstrap}\n"
        config.write_text(MIRROR_MAKER + servers)
        java = APPLICATIONS.java("-Xms1G", "-Xmx1G", *JVM_FLAGS)
        with (target.folder / "mirror-maker.log").open("w") as log:
            main_class = "org.apache.kafka.connect.mirror.MirrorMaker"
            self.process = subprocess.Popen([*java, main_class, config], stdout=log, stderr=log)
        self.own.pids, self.own.has_jvm = [self.process.pid], True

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


def copy_backlog(copier: Copier) -> Figures:
    topic, records = f"{copier.prefix}-{next(copier.numbers)}", max(RECORDS_MIN, round(RECORDS * copier.factor))
    parts = (copier.source, copier.cluster, copier.own)
    used: dict[str, tuple[float, float, float]] = {}

    def note(event: str) -> None:
        total = sum(part.cpu_seconds() - part.compiler_seconds() for part in parts)
        used[event] = total, copier.own.cpu_seconds(), copier.own.compiler_seconds()
        if event == "watching":
            copier.start(topic)

    copier.prepare(topic)
    load(copier.source, "records", topic, records=records)
    os.sync()
    copy = load_with_events(copier.cluster, "copy", topic, {"records": records}, note)
    memory = copier.cluster.memory_mib() + copier.own.memory_mib()
    copier.remove(topic)
    total, own, compiler = (end - begin for begin, end in zip(used["begin"], used["end"], strict=True))
    figures = {"mb_per_second": copy["mb_per_second"], "cpu_ms_per_mb": 1e3 * total / copy["mb"], "memory_mib": memory}
    return figures | ({JIT: 100 * compiler / own} if own else {})


def copy_and_follow(copier: Copier) -> Figures:
    """The lag is measured at half of the peak."""
    peak = copy_backlog(copier)
    topic, rate = f"{copier.prefix}-{next(copier.numbers)}", int(peak["mb_per_second"] / 2 * 1e6 / RECORD_BYTES)
    copier.prepare(topic)
    copier.start(topic)
    copier.wait_for_copy(topic)
    copier.settle(steady=True)
    flags = {"records": max(1, int(rate * LAG_SECONDS * copier.factor)), "rate": rate, "groups": 1, "timeout": "2m"}
    figures = load(copier.source, "records", topic, read_from=copier.cluster.bootstrap, **flags)
    copier.remove(topic)
    return peak | {"lag_p50_ms": figures["tail_p50_ms"], "lag_p99_ms": figures["tail_p99_ms"]}


def copiers(stack: ExitStack, args: Namespace) -> list[Copier]:
    if not any(APPLICATIONS.kafka_libs.glob("connect-mirror-[0-9]*.jar")):
        raise SystemExit(f"no MirrorMaker 2 in {APPLICATIONS.kafka_libs}: run scripts/install-test-tools.sh apps")
    source = stack.enter_context(running("kafka", replace(SOURCE, kafka_heap=args.kafka_heap)))
    target = stack.enter_context(running("chronik", TARGET))
    return [Mirror("Mirror", "mirror", source, target), stack.enter_context(closing(MirrorMaker(source, target)))]


MEASURES = [
    Measure("peak: MB/s", "mb_per_second", MORE),
    Measure("CPU ms per MB", "cpu_ms_per_mb", LESS),
    Measure("target and copier: MiB", "memory_mib"),
    Measure("lag: p50 ms", "lag_p50_ms"),
    Measure("lag: p99 ms", "lag_p99_ms"),
]
ROWS = {"mirror": Row(Stage(copiers), copy_and_follow, 200, MEASURES)}
