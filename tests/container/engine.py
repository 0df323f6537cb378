"""What the tests share. run.sh has started the engine, and packaged the program."""

import functools
import json
import os
import shutil
import subprocess
import time
import unittest
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer

ROOT = Path(__file__).resolve().parents[2]
WORK = Path(os.environ["WORK"])
CACHE = Path(os.environ["CHRONIK_TEST_CACHE"])
PROGRAM = WORK / "source/target/packages/rootfs/usr/local/bin/chronik"
IMAGE = "chronik:local"
DEADLINE = 180
SMALL = "--controllers 1 --brokers 1"
MIB = 1 << 20


def attempt(line: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(line.split(), input=stdin, capture_output=True, text=True, timeout=DEADLINE, cwd=WORK)


def run(line: str, stdin: str = "") -> str:
    ended = attempt(line, stdin)
    assert ended.returncode == 0, f"{line}: {ended.stdout}{ended.stderr}"
    return ended.stdout.strip()


def inspect(name: str) -> dict[str, Any]:
    return dict(json.loads(run(f"docker inspect {name}"))[0])


def logs(container: str) -> str:
    ended = attempt(f"docker logs {container}")
    return ended.stdout + ended.stderr


def wait_for(condition: Callable[[], bool], describe: Callable[[], str]) -> None:
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, describe()
        time.sleep(0.2)


def wait_for_health(container: str, status: str = "healthy") -> None:
    def reached() -> bool:
        state = inspect(container)["State"]
        assert state["Running"], logs(container)
        return state["Health"]["Status"] == status

    wait_for(reached, lambda: f"not {status}: {inspect(container)['State']['Health']}\n{logs(container)}")


def get(url: str, **headers: str) -> tuple[int, str]:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(urllib.request.Request(url, headers=headers), timeout=DEADLINE) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def mapped(container: str, port: int) -> str:
    return run(f"docker port {container} {port}").splitlines()[0]


def budget(metrics_url: str) -> int:
    """The memory budget of a service, in MiB."""
    (line,) = (line for line in get(metrics_url)[1].splitlines() if line.startswith("chronik_memory_budget_bytes"))
    return round(float(line.split()[-1]) / MIB)


def use_kafka(bootstrap: str, topic: str = "orders") -> None:
    """Writes with kcat and in a transaction, and reads both in a group."""
    assert f" at {bootstrap}" in run(f"kcat -b {bootstrap} -L")
    run(f"kcat -b {bootstrap} -t {topic} -P", "plain\n")
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": topic})
    producer.init_transactions(DEADLINE)
    producer.begin_transaction()
    producer.produce(topic, b"committed")
    producer.commit_transaction(DEADLINE)
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    values = [record.value() for record in consumer.consume(2, DEADLINE)]
    consumer.close()
    assert values == [b"plain", b"committed"], values


def register(registry: str, subject: str) -> int:
    """Registers the Avro schema "string", and returns its id."""
    body = json.dumps({"schema": '"string"'})
    post = f"curl -fsS --noproxy * --retry 5 -H Content-Type:application/json --data @- {registry}"
    return int(json.loads(run(f"{post}/subjects/{subject}/versions", body))["id"])


@functools.cache
def build_image() -> None:
    """No base image can be pulled, so an image of the packaged files stands for the Dockerfile's first stage."""
    (WORK / "writable/data").mkdir(parents=True)
    run("tar --create --file first-stage.tar source/target/packages/rootfs writable")
    run("docker import first-stage.tar first-stage")
    last_stage = (ROOT / "Dockerfile").read_text().rpartition("\nFROM ")[2]
    run(f"docker build --tag {IMAGE} -", f"FROM first-stage AS build\nFROM {last_stage}")


@functools.cache
def build_application() -> str:
    """An image with this machine's sh, kcat and curl, which stands for a user's application."""
    programs = [shutil.which(name) or name for name in ("sh", "kcat", "curl")]
    libraries = {word for word in run(f"ldd {' '.join(programs)}").split() if word[0] == "/" and word[-1] != ":"}
    run(f"tar --create --dereference --hard-dereference --file application.tar {' '.join([*programs, *libraries])}")
    run("docker import application.tar app:local")
    return "app:local"


class WithImage(unittest.TestCase):
    def setUp(self) -> None:
        build_image()

    def start(self, arguments: str) -> str:
        container = run(f"docker run --detach {arguments}")
        self.addCleanup(attempt, f"docker rm --force --volumes {container}")
        return container
