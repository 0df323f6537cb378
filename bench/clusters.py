"""Local clusters of Chronik or Apache Kafka and what their processes use, and clusters that already run."""

import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from capped_disk import Volume, capped_disk
from machine import MEMORY_GIB
from relay import DIRECT, Link, Relay

ROOT = Path(__file__).resolve().parent.parent
CACHE = Path(os.environ.get("CHRONIK_TEST_CACHE", Path.home() / ".cache" / "chronik-tests"))
BIN = Path(os.environ.get("CHRONIK_BIN_DIR", ROOT / "target" / "release"))
PROGRAM = ROOT / "target" / "bench" / "load"
RAM_DISK = Path("/dev/shm")
CERTIFICATE = "certificate.pem"
STOP_SECONDS, START_SECONDS = 120, 180
# Kafka's manual has heaps of 6 GiB. Here three brokers share a machine, and most of it must be left to the page cache.
KAFKA_HEAP = f"{min(6, max(1, int(MEMORY_GIB / 8)))}G"
JVM_FLAGS = [
    # From Kafka's manual and its start script. With smaller regions, G1 treats each large batch as a humongous object.
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:G1HeapRegionSize=16M",
    "-XX:MetaspaceSize=96m",
    "-XX:MinMetaspaceFreeRatio=50",
    "-XX:MaxMetaspaceFreeRatio=80",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    # No load pays for the first use of the heap's pages. The rows of a start and a restart pay for all of them.
    "-XX:+AlwaysPreTouch",
    # No run waits for the write-back of the JVM's statistics file.
    "-XX:+PerfDisableSharedMem",
    # The CPU time of a thread that has ended cannot be read.
    "-XX:-UseDynamicNumberOfCompilerThreads",
]
# Network and I/O threads keep their defaults, 3 and 8 for each broker.
KAFKA_TUNING = [
    "num.replica.fetchers=2",
    # The kernel sizes the buffers, as it does for Chronik. The defaults fix them at 100 and 64 KiB.
    "socket.send.buffer.bytes=-1",
    "socket.receive.buffer.bytes=-1",
    "replica.socket.receive.buffer.bytes=-1",
    # A transaction that follows another one at once would wait 20 ms for that one's markers.
    "add.partitions.to.txn.retry.backoff.ms=5",
]


def has_ended(pid: int) -> bool:
    """Whether all threads of the process have exited. Its parent may not have collected its status yet."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except FileNotFoundError, ProcessLookupError:
        return True
    return "\nState:\tZ" in status and "\nThreads:\t1\n" in status


@dataclass(frozen=True)
class Setup:
    """What all clusters of a report have in common."""

    kafka_libs: Path = CACHE / "kafka" / "libs"
    kafka_heap: str = KAFKA_HEAP
    kafka_settings: Sequence[str] = ()
    # TLS on all connections, of clients and between services. Chronik then also checks logins and ACLs.
    is_secure: bool = False
    keep: bool = False
    chronik_flags: Sequence[str] = ()
    chronik_environment: Mapping[str, str] = field(default_factory=dict)
    kafka_nodes: int = 3
    chronik_brokers: int = 3
    chronik_folder: Path = BIN
    # Goes before the command of each of Chronik's brokers, with `{name}` and the cluster's `{folder}` replaced.
    broker_prefix: Sequence[str] = ()
    # Goes directly before the program in the command of each of Chronik's services, with `{folder}` replaced.
    service_prefix: Sequence[str] = ()
    # Where the clusters' folders are made. Default: TMPDIR.
    parent: Path | None = None
    # If set, all connections to brokers pass a relay, and those from other brokers get this link.
    between_brokers: Link | None = None
    # If set, each broker has its data on such a volume, in memory.
    volume: Volume | None = None
    volume_bytes: int = 4 << 30
    # Whether each of Chronik's brokers has a second one for its WAL.
    has_wal_volumes: bool = False

    def java(self, *options: str) -> list[str]:
        """The start of a command line that runs a class of Apache Kafka."""
        quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
        return ["java", *options, quiet, "-cp", str(self.kafka_libs / "*")]


class Cluster:
    """A cluster in a folder of its own. `pids` are the processes whose CPU time and memory are counted."""

    is_local = True
    has_jvm = False

    def __init__(self, folder: Path, setup: Setup) -> None:
        self.folder = folder
        self.setup = setup
        self.connections = 0
        self.bootstrap = ""
        # The flags of bench/load for TLS and a login.
        self.access: dict[str, object] = {}
        self.rest_address = ""
        self.children: list[subprocess.Popen[bytes]] = []
        self.pids: list[int] = []
        self.gateway_pids: list[int] = []
        self.broker_pids: list[int] = []
        # As `chronik dev --json` lists them.
        self.processes: list[dict[str, Any]] = []
        self.relay: Relay | None = None
        # A folder on each disk of the brokers.
        self.disks = [folder]
        self.mounts = ExitStack()
        # From the launch of its services until clients could connect.
        self.start_seconds = 0.0

    def start(self, connections: int) -> None:
        """Returns when clients can connect, up to so many of them."""
        self.connections = connections
        self.disks = [self.folder]
        if volume := self.setup.volume:
            disks = (capped_disk(volume, self.setup.volume_bytes, folder=one) for one in self.volume_folders())
            self.disks = [self.mounts.enter_context(disk) for disk in disks]
        self.prepare_folder()
        launched = time.monotonic()
        self.start_processes()
        self.start_seconds = time.monotonic() - launched
        self.shape_as_set_up()
        name = type(self).__name__.lower()
        print(f"{name} is up after {self.start_seconds:.1f} s, with {self.memory_mib():.0f} MiB", file=sys.stderr)

    def volume_folders(self) -> list[Path]:
        raise NotImplementedError

    def prepare_folder(self) -> None:
        """Does what an operator does once, before the first start."""

    def start_processes(self) -> None:
        raise NotImplementedError

    def stop_broker(self, at: int, how: signal.Signals) -> None:
        """Returns when the broker at this index of `broker_pids` has ended."""
        self.stop_process(self.broker_pids[at], f"broker {at + 1}", how)

    def stop_process(self, pid: int, name: str, how: signal.Signals) -> None:
        self.pids.remove(pid)
        os.kill(pid, how)
        # Not every build of Python has `os.pidfd_open`, and the process may be a child of the launcher.
        deadline = time.monotonic() + STOP_SECONDS
        while not has_ended(pid):
            if time.monotonic() > deadline:
                raise SystemExit(f"{name} has not stopped after {STOP_SECONDS} s")
            time.sleep(0.002)
        for child in [child for child in self.children if child.pid == pid]:
            child.wait()
            self.children.remove(child)

    def start_broker(self, at: int) -> None:
        """Launches a stopped broker with its data, and returns at once."""
        self.broker_pids[at] = self.launch_broker(at)
        self.pids.append(self.broker_pids[at])
        self.shape_as_set_up()

    def launch_broker(self, at: int) -> int:
        """Returns the new pid."""
        raise NotImplementedError

    def launch(self, command: Sequence[str | Path], log: Path, environment: Mapping[str, str] | None = None) -> int:
        with log.open("a") as file:
            self.children.append(subprocess.Popen(command, stdout=file, stderr=file, env=environment))
        return self.children[-1].pid

    def is_whole(self) -> bool:
        return set(self.broker_pids) <= set(self.pids) and all(child.poll() is None for child in self.children)

    def renew(self) -> None:
        """Replaces the cluster with a new, empty one."""
        self.stop()
        if self.setup.keep:
            self.folder = Path(tempfile.mkdtemp(prefix=f"{self.folder.name}-", dir=self.folder.parent))
        else:
            shutil.rmtree(self.folder)
            self.folder.mkdir(mode=0o700)
        self.children, self.relay = [], None
        self.start(self.connections)

    def advertise(self, ports: list[int], spare: list[int]) -> list[int]:
        """The ports to advertise for brokers that listen on `ports`. A relay takes the spare ones."""
        if self.setup.between_brokers is None:
            return ports
        self.relay = Relay(PROGRAM, dict(zip(spare, ports, strict=True)))
        return spare

    def shape(self, brokers: Link = DIRECT, gateways: Link = DIRECT) -> None:
        """Sets the links to brokers, from other brokers and from gateways. Open connections change too."""
        if not self.relay:
            raise SystemExit("this cluster was started without a relay")
        self.relay.shape(dict.fromkeys(self.broker_pids, brokers) | dict.fromkeys(self.gateway_pids, gateways))

    def shape_as_set_up(self) -> None:
        if self.setup.between_brokers is not None:
            self.shape(brokers=self.setup.between_brokers)

    def cpu_seconds(self) -> float:
        return cpu_seconds(self.pids)

    def compilers(self) -> Iterator[Path]:
        """The folders in /proc of the threads that compile in the JVMs."""
        for task in (task for pid in self.pids if self.has_jvm for task in Path(f"/proc/{pid}/task").iterdir()):
            # The thread may have ended.
            with suppress(OSError):
                if "CompilerThre" in (task / "comm").read_text():
                    yield task

    def compiler_seconds(self) -> float:
        """The part of the CPU time that JVMs have spent on compiling. It hardly grows once they are warm."""
        return sum(int((task / "schedstat").read_text().split()[0]) / 1e9 for task in self.compilers())

    @contextmanager
    def compilers_first(self) -> Iterator[None]:
        """JVMs get warm sooner if their compilers do not wait for a core. Without root, this changes nothing."""
        usual = {int(task.name): os.getpriority(os.PRIO_PROCESS, int(task.name)) for task in self.compilers()}

        def shift(steps: int) -> None:
            for thread, priority in usual.items():
                with suppress(OSError):
                    os.setpriority(os.PRIO_PROCESS, thread, priority + steps)

        shift(-5)
        try:
            yield
        finally:
            shift(0)

    def memory_mib(self) -> float:
        """Resident memory. Pages that processes share, such as those of the program, count once."""
        return self.total("smaps_rollup", "Pss:") / 1024

    def read_bytes(self) -> int:
        """What the processes have read from the disk, and not from the page cache."""
        return self.total("io", "read_bytes:")

    def total(self, file: str, label: str) -> int:
        lines = (line for pid in self.pids for line in Path(f"/proc/{pid}/{file}").read_text().splitlines())
        return sum(int(line.split()[1]) for line in lines if line.startswith(label))

    def stop(self) -> None:
        with self.mounts:
            self.stop_processes()

    def stop_processes(self) -> None:
        for child in self.children:
            child.send_signal(signal.SIGTERM)
        deadline = time.monotonic() + 30
        for child in self.children:
            with suppress(subprocess.TimeoutExpired):
                child.wait(max(0, deadline - time.monotonic()))
            child.kill()
            child.wait()
        if self.relay:
            self.relay.stop()


class Given(Cluster):
    """A cluster of any kind that already runs. Only its address is known, so all counters of processes are 0."""

    is_local = False

    def __init__(self, bootstrap: str, access: Mapping[str, object]) -> None:
        super().__init__(Path(os.devnull), Setup())
        self.bootstrap, self.access = bootstrap, dict(access)

    def renew(self) -> None:
        raise SystemExit(f"the cluster at {self.bootstrap} does not serve a small load")


class Kafka(Cluster):
    """Each process is a broker and a controller, which takes less of a shared machine than six JVMs."""

    CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qk"
    has_jvm = True

    def volume_folders(self) -> list[Path]:
        return [self.folder / f"kafka-{node + 1}" for node in range(self.setup.kafka_nodes)]

    def prepare_folder(self) -> None:
        # Apache Kafka has no limit for connections by default.
        nodes = self.setup.kafka_nodes
        ports = free_ports(3 * nodes)
        self.ports, controllers, spare = (ports[at::3] for at in range(3))
        advertised = self.advertise(self.ports, spare)
        protocol, tls_settings = "PLAINTEXT", []
        if self.setup.is_secure:
            protocol, tls_settings = "SSL", kafka_certificate(self.folder)
            self.access = {"ca_file": self.folder / CERTIFICATE}
        voters = ",".join(f"{node}@127.0.0.1:{port}" for node, port in enumerate(controllers, 1))
        for node, (broker, controller) in enumerate(zip(self.ports, controllers, strict=True), 1):
            settings = [
                "process.roles=broker,controller",
                f"node.id={node}",
                f"controller.quorum.voters={voters}",
                f"listeners=BROKER://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}",
                f"advertised.listeners=BROKER://127.0.0.1:{advertised[node - 1]}",
                "controller.listener.names=CONTROLLER",
                "inter.broker.listener.name=BROKER",
                f"listener.security.protocol.map=BROKER:{protocol},CONTROLLER:{protocol}",
                f"log.dirs={self.folder}/kafka-{node}",
                # Chronik's controllers are not on the brokers' volumes either.
                f"metadata.log.dir={self.folder}/metadata-{node}",
                "default.replication.factor=3",
                "offsets.topic.replication.factor=3",
                "min.insync.replicas=2",
                # The files of one run are gone before the next one, as in Chronik. Brokers poll at this interval.
                "log.segment.delete.delay.ms=200",
                "log.initial.task.delay.ms=0",
                "group.initial.rebalance.delay.ms=0",
                *tls_settings,
                *KAFKA_TUNING,
                *self.setup.kafka_settings,
            ]
            self.config(node - 1).write_text("\n".join(settings) + "\n")
        tool = [*self.setup.java("-XX:TieredStopAtLevel=1"), "kafka.tools.StorageTool", "format", "-t", self.CLUSTER_ID]
        tools = [subprocess.Popen([*tool, "-c", self.config(at)], stdout=subprocess.DEVNULL) for at in range(nodes)]
        if any([one.wait() for one in tools]):
            raise SystemExit("Kafka's storage tool has failed")

    def config(self, at: int) -> Path:
        return self.folder / f"kafka-{at + 1}.properties"

    def start_processes(self) -> None:
        self.broker_pids = [self.launch_broker(at) for at in range(len(self.ports))]
        self.pids, self.bootstrap = list(self.broker_pids), addresses(self.ports)
        for port, child in zip(self.ports, self.children, strict=True):
            wait_for_port(port, child, START_SECONDS)

    def launch_broker(self, at: int) -> int:
        heap, config = self.setup.kafka_heap, self.config(at)
        java = self.setup.java(f"-Xmx{heap}", f"-Xms{heap}", *JVM_FLAGS)
        return self.launch([*java, "kafka.Kafka", config], config.with_suffix(".log"))

    def stop(self) -> None:
        # In an orderly stop, the last node would wait for the controllers that have gone.
        for child in self.children:
            child.kill()
        super().stop()


class Chronik(Cluster):
    """`chronik dev`: three controllers, three brokers and one gateway."""

    def volume_folders(self) -> list[Path]:
        brokers = range(1, self.setup.chronik_brokers + 1)
        return [folder for broker in brokers for folder in self.volumes_of(f"broker-{broker}").values()]

    def volumes_of(self, name: str) -> dict[str, Path]:
        """The folders of a broker's volumes, by the variable that sets each."""
        kinds = ["DATA", "WAL"] if self.setup.has_wal_volumes else ["DATA"] if self.setup.volume else []
        return {f"CHRONIK_BROKER_{kind}_DIR": self.folder / f"{name}-{kind.lower()}" for kind in kinds}

    def start_processes(self) -> None:
        program = (self.setup.chronik_folder / "chronik").absolute()
        flags = ["--kafka-port", "0", "--rest-port", "0", "--brokers", str(self.setup.chronik_brokers)]
        flags += ["--secure"] if self.setup.is_secure else []
        prefixes = self.setup.broker_prefix or self.setup.service_prefix
        if self.setup.between_brokers is not None or prefixes or self.setup.volume:
            flags += ["--program-dir", self.write_wrappers(program)]
        environment = {**os.environ, **self.setup.chronik_environment}
        with (self.folder / "dev.log").open("w") as log:
            launcher = subprocess.Popen(
                [program, "dev", "--data-dir", self.folder / "data", *flags, "--json", *self.setup.chronik_flags],
                env={**environment, "CHRONIK_GATEWAY_LIMITS__MAX_CONNECTIONS": str(self.connections)},
                stdout=subprocess.PIPE,
                stderr=log,
            )
        self.children.append(launcher)
        line = launcher.stdout.readline() if launcher.stdout else b""
        if not line:
            raise SystemExit(f"chronik dev did not start: {(self.folder / 'dev.log').read_text()}")
        ready = json.loads(line)
        self.bootstrap = ",".join(ready["kafka"])
        self.rest_address = ready["rest"][0]
        self.pids = [launcher.pid, *(process["pid"] for process in ready["processes"])]
        self.gateway_pids = [one["pid"] for one in ready["processes"] if one["name"].startswith("gateway")]
        self.broker_pids = [one["pid"] for one in ready["processes"] if one["name"].startswith("broker")]
        self.processes = ready["processes"]
        data = self.folder / "data"
        self.access = {}
        if (password := data / "admin.password").exists():
            self.access = {"ca_file": data / "certs" / "ca.crt", "user": "admin", "password_file": password}

    def launch_broker(self, at: int) -> int:
        return self.launch_service([one for one in self.processes if one["role"] == "broker"][at])

    def launch_service(self, service: Mapping[str, Any]) -> int:
        # As under the launcher, the folder may be on a RAM disk.
        environment = {**os.environ, "CHRONIK_ALLOW_VOLATILE_DATA": "true", **self.setup.chronik_environment}
        return self.launch([service["binary"], *service["arguments"]], Path(service["log"]), environment)

    def restart_services(self, role: str, after_each: Callable[[], None]) -> None:
        """Restarts the controllers or the gateways in order, one at a time."""
        # The launcher ends with the last service that it has started.
        self.pids = [pid for pid in self.pids if pid != self.children[0].pid]
        for service in (one for one in self.processes if one["role"] == role):
            self.stop_process(service["pid"], service["name"], signal.SIGTERM)
            service["pid"] = self.launch_service(service)
            self.pids.append(service["pid"])
            self.gateway_pids = [one["pid"] for one in self.processes if one["role"] == "gateway"]
            wait_for_port(int(service["http"].rpartition(":")[2]), self.children[-1], START_SECONDS)
            after_each()

    def stop(self) -> None:
        # The launcher does not stop a restarted service, which would wait for the controllers that have gone.
        for child in self.children[1:]:
            child.kill()
        super().stop()

    def write_wrappers(self, program: Path) -> str:
        """A folder of scripts through which `chronik dev` starts each broker with a command of its own."""
        count = self.setup.chronik_brokers
        ports = free_ports(2 * count)
        service = [*(word.replace("{folder}", str(self.folder)) for word in self.setup.service_prefix), str(program)]
        cases = ""
        for at, advertised in enumerate(self.advertise(ports[:count], ports[count:])):
            name, folder = f"broker-{at + 1}", str(self.folder)
            command = [word.replace("{name}", name).replace("{folder}", folder) for word in self.setup.broker_prefix]
            command += ["env", *(f"{variable}={path}" for variable, path in self.volumes_of(name).items())]
            command += [*service, "broker"]
            if self.relay:
                command += [f"--rpc-listen=127.0.0.1:{ports[at]}", f"--rpc-advertised=127.0.0.1:{advertised}"]
            cases += f'*/{name}.toml) exec {shlex.join(command)} "$@" ;;\n'
        scripts = {role: f'exec {shlex.join(service)} {role} "$@"' for role in ("controller", "gateway")}
        scripts["broker"] = f'case "$2" in\n{cases}esac'
        # A RAM disk often forbids programs. The folder is deleted with this object.
        self.wrappers = tempfile.TemporaryDirectory(prefix="bench-wrappers-", dir=CACHE)
        for role, script in scripts.items():
            path = Path(self.wrappers.name) / f"chronik-{role}"
            path.write_text(f"#!/bin/sh\n{script}\n")
            path.chmod(0o700)
        return self.wrappers.name


SYSTEMS: dict[str, type[Cluster]] = {"kafka": Kafka, "chronik": Chronik}


@contextmanager
def running(system: str, setup: Setup, connections: int = 10_000) -> Iterator[Cluster]:
    """A new cluster of this system. It is stopped and deleted afterwards."""
    cluster = SYSTEMS[system](Path(tempfile.mkdtemp(prefix=f"chronik-bench-{system}-", dir=setup.parent)), setup)
    try:
        cluster.start(connections)
        yield cluster
    finally:
        cluster.stop()
        if setup.keep:
            print(f"data and logs of {system} are in {cluster.folder}", file=sys.stderr)
        else:
            shutil.rmtree(cluster.folder, ignore_errors=True)


def cpu_seconds(pids: Iterable[int]) -> float:
    """From Linux's CPU clock of each process. The ticks in /proc are too coarse for a difference of a few percent."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def kafka_certificate(folder: Path) -> list[str]:
    """Writes a key and its certificate for 127.0.0.1, and returns the settings with which Kafka uses and trusts it."""
    key, certificate, pair = (folder / name for name in ("key.pem", CERTIFICATE, "pair.pem"))
    new = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=kafka"
    files = ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", str(key), "-out", str(certificate)]
    subprocess.run([*new.split(), *files], check=True, capture_output=True)
    pair.write_text(key.read_text() + certificate.read_text())
    return [
        "ssl.keystore.type=PEM",
        f"ssl.keystore.location={pair}",
        "ssl.truststore.type=PEM",
        f"ssl.truststore.location={certificate}",
        # Brokers show their certificates to each other, as Chronik's services do.
        "ssl.client.auth=requested",
    ]


def addresses(ports: Iterable[int]) -> str:
    return ",".join(f"127.0.0.1:{port}" for port in ports)


def free_ports(count: int) -> list[int]:
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


def wait_for_port(port: int, process: subprocess.Popen[bytes], seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if process.poll() is not None:
            raise SystemExit(f"a process of the cluster ended early with exit code {process.returncode}")
        try:
            socket.create_connection(("127.0.0.1", port), timeout=1).close()
            return
        except OSError:
            time.sleep(0.05)
    raise SystemExit(f"nothing listens on port {port} after {seconds} s")
