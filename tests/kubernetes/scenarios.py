"""What happens to a release in its life, while clients run. run.py starts this file inside the cluster's box.

Each scenario begins and ends with three healthy members of each role, so any of them can run alone.
"""

import logging
import math
import secrets
import sys
import threading
import time
import traceback
from functools import partial

import secured
from history import history
from load import PARTITIONS, TOPIC, clients
from release import MEMBERS, WORKLOADS, Release, is_ready, keep_pod_logs, load_images, save_state
from tools import CHART, PREVIOUS, PROGRAM, WORK, refusal, run, wait_until

# The longest pauses of writes, in seconds.
PLANNED = 2
OUTAGE = 120
# What docs/kubernetes.md recommends against a lost node.
SHORT_TIMEOUTS = {"socket.timeout.ms": 5000, "socket.connection.setup.timeout.ms": 2000}

# stopCheckSeconds of values.yaml.
STOP_CHECK = 20
THREE_PORTS = {10001, 10002, 10003}

release = Release("open")


def ensure_installed() -> None:
    if not release.is_installed():
        release.create_namespace()
        release.install({})
    elif len(release.pods()) != 9:
        # A scenario has failed halfway.
        release.upgrade("broker.replicas=3,controller.replicas=3")
    if all(topic["name"] != TOPIC for topic in release.chronik("topic list")["topics"]):
        release.chronik(f"topic create {TOPIC} --partitions {PARTITIONS}")


def install() -> None:
    assert "default" not in run("ip", "route"), "the cluster has a route out"
    with clients("helm test", release.bootstrap, PLANNED):
        release.helm("test", "chronik")
    racks = {number: broker["rack"] for number, broker in release.brokers().items()}
    assert racks == {1: "zone-1", 2: "zone-2", 3: "zone-3"}, racks
    assert release.voters() == [1, 2, 3]
    assert release.advertised_ports() == THREE_PORTS
    assert release.serves_registry()
    metrics = run("curl", "-fsS", f"chronik-broker-1.chronik-broker.{release.domain}:9645/metrics")
    assert f"chronik_memory_limit_bytes {512 << 20}" in metrics, "the broker has not found its container's limit"


def rolling_restart() -> None:
    before = release.pod_ids()
    with (
        history(release.chronik, release.bootstrap),
        clients("restart of all three workloads", release.bootstrap, PLANNED),
    ):
        release.kubectl("rollout", "restart", *WORKLOADS)
        release.settle()
    assert not before & release.pod_ids()


def upgrade_and_rollback() -> None:
    def assert_runs(image: str, logs_json: bool) -> None:
        assert release.images() == {image}
        assert release.kubectl("logs", "chronik-broker-1").startswith("{") == logs_json

    with history(release.chronik, release.bootstrap), clients("upgrade and rollback", release.bootstrap, PLANNED):
        release.upgrade("image.tag=second,broker.config.telemetry.log-format=json")
        assert_runs("chronik:second", logs_json=True)
        release.roll_back()
        assert_runs("chronik:first", logs_json=False)


def scale_brokers() -> None:
    before = release.pod_ids()
    with clients("3, 5, 3 brokers", release.bootstrap, PLANNED):
        release.upgrade("broker.replicas=5")
        wait_until("the new brokers lead", lambda: all(release.brokers()[new]["leader_count"] for new in [4, 5]))
        assert release.advertised_ports() == THREE_PORTS | {10004, 10005}
        release.upgrade("broker.replicas=3")
        assert list(release.brokers()) == [1, 2, 3]
        too_few = "broker.replicas=2,controller.config.topic-defaults.replication-factor=2"
        assert "drain of broker 3" in refusal(lambda: release.upgrade(too_few))
    assert release.pod_ids() == before, "pods that stayed were restarted"


def scale_controllers() -> None:
    """The second time, controllers 4 and 5 come back with their old claims."""
    before = release.pod_ids()
    with clients("3, 5, 3, 5, 3 controllers", release.bootstrap, PLANNED):
        for shrink in [lambda: release.upgrade("controller.replicas=3"), release.roll_back]:
            release.upgrade("controller.replicas=5")
            wait_until("five controllers vote", lambda: release.voters() == [1, 2, 3, 4, 5])
            shrink()
            assert release.voters() == [1, 2, 3]
    assert release.pod_ids() == before, "pods that stayed were restarted"


def drain_node() -> None:
    drain = ["drain", "--delete-emptydir-data"]
    with clients("drain", release.bootstrap, PLANNED) as load:
        try:
            release.kubectl(*drain, "node-2", "--timeout=2m")
            load.wait_for_all()
            second = [*drain, "node-3", "--timeout=2s", "--pod-selector=app.kubernetes.io/component!=gateway"]
            assert "disruption budget" in refusal(lambda: release.kubectl(*second))
            # A deletion passes the budget. The stop check keeps this broker serving until broker 2 is back.
            release.kubectl("delete", "pod/chronik-broker-3", "--wait=false")
            for _ in range(6):
                load.wait_for_writes()
            assert not release.brokers()[3]["fenced"]
        finally:
            release.kubectl("uncordon", "node-2", "node-3")
        release.settle()


def update_with_a_broker_down() -> None:
    """Kubernetes deletes broker 3 although broker 1 is down. It must serve for longer than stopCheckSeconds."""
    with clients("update while broker 1 is down", release.bootstrap, PLANNED) as load:
        try:
            release.kubectl("cordon", "node-1")
            release.kubectl("delete", "pod/chronik-broker-1")
            release.kubectl("rollout", "restart", "statefulset/chronik-broker")
            wait_until("broker 3 is deleted", lambda: not is_ready(release.pods()["chronik-broker-3"]))
            epoch, end = release.brokers()[3]["broker_epoch"], time.monotonic() + STOP_CHECK + 10
            while time.monotonic() < end:
                load.wait_for_writes()
            broker = release.brokers()[3]
            assert (broker["fenced"], broker["broker_epoch"]) == (False, epoch), broker
        finally:
            release.kubectl("uncordon", "node-1")
        release.settle()


def lose_node() -> None:
    """A node with a member of each role drops all packets, until Kubernetes has noticed and all clients work again."""
    nodes = {name: pod["spec"]["nodeName"] for name, pod in release.pods().items()}
    leading = nodes[f"chronik-controller-{release.chronik('cluster describe')['controller_leader']}"]
    gateway = max((name for name in nodes if "gateway" in name), key=lambda name: nodes[name] == leading)
    node = nodes[gateway]
    with (
        clients("lost node, default timeouts", release.bootstrap, OUTAGE) as patient,
        clients("lost node, short timeouts", release.bootstrap, OUTAGE, SHORT_TIMEOUTS) as hasty,
    ):
        run("ip", "link", "set", node, "nomaster")
        try:
            wait_until("Kubernetes misses the node", lambda: not is_ready(release.pods()[gateway]))
            patient.wait_for_writes()
            hasty.wait_for_all()
        finally:
            run("ip", "link", "set", node, "master", "switch")
        release.settle()


def lose_volume() -> None:
    """Controller 1 must join the others again, and not found a second cluster."""
    cluster_id = release.chronik("cluster describe")["cluster_id"]
    with clients("lost volumes of controller 1 and broker 1", release.bootstrap, OUTAGE):
        for role in ["controller", "broker"]:
            release.replace_volume(role, 1, f"pod/chronik-{role}-1")
        release.settle()
    own_view = ["chronik", "cluster", "describe", "--rest-url=127.0.0.1:8080"]
    assert cluster_id in release.kubectl("exec", "chronik-controller-1", "--", *own_view)
    assert release.voters() == [1, 2, 3]


def delete_all_pods() -> None:
    before = release.pod_ids()
    with clients("all pods deleted", release.bootstrap, OUTAGE):
        release.kubectl("delete", "pods", MEMBERS, "--grace-period=1")
        release.settle()
    assert not before & release.pod_ids()


def reinstall() -> None:
    cluster_id = release.chronik("cluster describe")["cluster_id"]
    release.uninstall()
    release.install({})
    with clients("after an installation on the old claims", release.bootstrap, PLANNED):
        assert release.chronik("cluster describe")["cluster_id"] == cluster_id


def restore() -> None:
    """The procedure of docs/kubernetes.md, with a backup that lacks a topic."""
    backup, later = WORK / f"{secrets.token_hex(4)}.backup", f"later-{secrets.token_hex(2)}"
    with clients("before the restore", release.bootstrap, PLANNED):
        # The second one, as from a survivor, is restored.
        for command in ["cluster backup --to -", "controller backup --config /etc/chronik/config/chronik.toml"]:
            save = f"exec chronik-controller-1 -- chronik {command}"
            run("sh", "-c", f'kubectl --namespace {release.namespace} {save} > "$0"', backup)
        release.chronik(f"topic create {later} --partitions 1")
    release.kubectl("delete", "service/chronik-rest", "statefulset/chronik-controller", "--cascade=foreground")
    for number in [1, 2, 3]:
        release.replace_volume("controller", number)
    values = "controller.restore=true,controller.reviveRights=true"
    release.helm("upgrade", "chronik", CHART, "--reuse-values", "--set", values, "--no-hooks")
    for number in [1, 2, 3]:
        pod, running = f"chronik-controller-{number}", "{.status.initContainerStatuses[*].state.running.startedAt}"
        wait_until(f"{pod} waits for the backup", partial(release.kubectl, "get", "pod", pod, f"-o=jsonpath={running}"))
        run("sh", "-c", f'kubectl --namespace {release.namespace} attach -i -c restore {pod} < "$0"', backup)

    def topics() -> set[str]:
        return {topic["name"] for topic in release.chronik("topic list")["topics"]}

    def recover() -> bool:
        run(PROGRAM, "topic", "recover", "--all", "--yes", env=release.access)
        return later in topics()

    wait_until("the controllers serve the backup", lambda: TOPIC in topics())
    assert later not in topics()
    wait_until("the later topic is back", recover)
    release.upgrade("controller.restore=false")
    with clients("after the restore", release.bootstrap, PLANNED):
        assert release.voters() == [1, 2, 3]


def upgrade_from_previous() -> None:
    """Chart and program of the last release go up, back, and up again. Then each broker gets a port."""
    if release.is_installed():
        release.uninstall()
    old = Release(f"previous-{secrets.token_hex(2)}")
    old.create_namespace()
    try:
        # An upgrade must keep these two, although a new installation has other defaults.
        kept = {"gateway": {"addresses": {"form": "one-node"}}, "schemaRegistry": {"builtIn": False}}
        old.install({"image": {"tag": "previous"}} | kept, PREVIOUS / "deploy/helm/chronik")
        old.chronik(f"topic create {TOPIC} --partitions {PARTITIONS}")
        with (
            history(old.chronik, old.bootstrap),
            clients("upgrade from the last release, back, and up again", old.bootstrap, PLANNED),
        ):
            for step, tag in [
                (lambda: old.upgrade("image.tag=first"), "first"),
                (old.roll_back, "previous"),
                (old.upgrade_with_file, "first"),
            ]:
                step()
                assert (old.images(), old.advertised_ports()) == ({f"chronik:{tag}"}, {9092})
        with clients("finalize, and change to a port for each broker", old.bootstrap, PLANNED):
            old.chronik("cluster upgrade finalize --yes")
            old.upgrade("gateway.addresses.form=ports")
            before = old.pod_ids()
            old.upgrade_with_file()
            assert old.pod_ids() == before, "an upgrade without the value has changed the form"
            assert old.advertised_ports() == THREE_PORTS
            assert not old.serves_registry(), "an upgrade has turned the schema registry on"
    except Exception:
        save_state("previous-release")
        raise
    finally:
        if old.is_installed():
            old.uninstall()


def security() -> None:
    if release.is_installed():
        release.uninstall()
    secured.check(PLANNED)


SCENARIOS = {
    scenario.__name__.replace("_", "-"): scenario
    for scenario in [
        install,
        rolling_restart,
        upgrade_and_rollback,
        scale_brokers,
        scale_controllers,
        lose_node,
        drain_node,
        update_with_a_broker_down,
        lose_volume,
        delete_all_pods,
        reinstall,
        restore,
        upgrade_from_previous,
        security,
    ]
}


def main(names: list[str]) -> None:
    logging.basicConfig(filename=WORK / "logs/clients.log", level=logging.DEBUG, format="%(asctime)s %(message)s")
    threading.Thread(target=wait_until, args=["the end", keep_pod_logs, math.inf], daemon=True).start()
    load_images()
    for name in names:
        began = time.monotonic()
        try:
            if SCENARIOS[name] not in (upgrade_from_previous, security):
                ensure_installed()
            SCENARIOS[name]()
        except Exception:
            traceback.print_exc(file=sys.stdout)
            save_state(name)
            print(f"FAILED  {name}: see {WORK / 'logs'}")
        else:
            print(f"ok      {name} ({time.monotonic() - began:.0f} s)")
            with (WORK / "passed").open("a") as passed:
                print(name, file=passed)


if __name__ == "__main__":
    main(sys.argv[1:])
