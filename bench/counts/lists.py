"""The lists of the REST API, and the idle cluster, with many partitions and groups.

Each group has an offset in every partition of one topic. Lists are fetched whole, from a controller that has to ask its
leader.
"""

import json
import socket
import struct
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from typing import Any

from clusters import Cluster, Setup, running
from counting import Count

TOPICS = 100
PARTITIONS = 100
GROUPS = 1_000
ROUNDS = 3
IDLE_SECONDS = 30
LIST_GOAL_MS = 300
IDLE_GOAL_PERCENT = 10
DEADLINE_SECONDS = 120
OFFSET_COMMIT = 8
FIND_COORDINATOR = 10
# After this time without a request, a list has to take a new sample.
SAMPLE_AGE_SECONDS = 2.1
SAMPLED = ["/v1/stats", "/v1/stats/topics?sort=size", "/v1/groups?sort=lag", "/v1/groups?topic=topic-0"]
OTHERS = [
    "/v1/stats/history",
    "/v1/cluster",
    "/v1/cluster/health",
    "/v1/controllers",
    "/v1/brokers",
    "/v1/gateways",
    "/v1/topics",
    "/v1/topics/topic-0",
    "/v1/topics/topic-0/offsets",
    "/v1/partitions",
    "/v1/partitions?state=offline",
    "/v1/reassignments",
    "/v1/groups/group-0",
    "/v1/transactions",
    "/v1/events",
]


def request(address: str, path: str, body: object = None) -> bytes:
    with closing(HTTPConnection(address, timeout=DEADLINE_SECONDS)) as connection:
        if body is None:
            connection.request("GET", path)
        else:
            connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
        response = connection.getresponse()
        answer = response.read()
    if response.status >= 300:
        raise SystemExit(f"{path}: {response.status} {answer.decode()}")
    return answer


def get(address: str, path: str) -> dict[str, Any]:
    return dict(json.loads(request(address, path)))


def wait_for(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise SystemExit(f"waited {DEADLINE_SECONDS} s for {what}")
        time.sleep(0.5)


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def ask_kafka(bootstrap: str, api_key: int, version: int, body: bytes) -> bytes:
    frame = struct.pack(">hhi", api_key, version, 1) + string("bench") + body
    host, _, port = bootstrap.split(",")[0].rpartition(":")
    with socket.create_connection((host, int(port)), DEADLINE_SECONDS) as stream, stream.makefile("rb") as reader:
        stream.sendall(struct.pack(">i", len(frame)) + frame)
        return reader.read(struct.unpack(">i", reader.read(4))[0])


def commit(bootstrap: str, group: str, topic: str, partitions: int) -> bool:
    """Commits offset 0 in all partitions. Returns whether all were accepted."""
    ask_kafka(bootstrap, FIND_COORDINATOR, 0, string(group))
    body = string(group) + struct.pack(">ihqi", -1, 0, -1, 1) + string(topic) + struct.pack(">i", partitions)
    body += b"".join(struct.pack(">iqh", partition, 0, 0) for partition in range(partitions))
    answer = ask_kafka(bootstrap, OFFSET_COMMIT, 2, body)
    return not any(error for _, error in struct.iter_unpack(">ih", answer[-6 * partitions :]))


def fill(cluster: Cluster, address: str) -> None:
    def create_topic(number: int) -> None:
        topic = {"name": f"topic-{number}", "partition_count": PARTITIONS, "replication_factor": 3}
        request(address, "/v1/topics", {**topic, "timeout_ms": 60_000})

    def create_group(number: int) -> None:
        group, topic = f"group-{number}", f"topic-{number % TOPICS}"
        wait_for(f"a commit of {group}", lambda: commit(cluster.bootstrap, group, topic, PARTITIONS))

    def has_all_lags() -> bool:
        return bool([group["lag"] for group in get(address, "/v1/groups")["groups"]] == [0] * GROUPS)

    def rests(topic: str) -> bool:
        partitions = get(address, f"/v1/topics/{topic}/offsets")["partitions"]
        return all(replica["resting"] for partition in partitions for replica in partition["replicas"])

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(create_topic, range(TOPICS)))
        list(pool.map(create_group, range(GROUPS)))
    wait_for("a healthy cluster", lambda: get(address, "/v1/cluster/health")["healthy"])
    wait_for("the lag of all groups", has_all_lags)
    wait_for("replicas to rest", lambda: all(rests(topic["name"]) for topic in get(address, "/v1/topics")["topics"]))


def slowest(address: str, path: str) -> Count:
    times = []
    for _ in range(ROUNDS):
        time.sleep(SAMPLE_AGE_SECONDS if path in SAMPLED else 0)
        began, oldest_ms = time.monotonic(), (time.time() - SAMPLE_AGE_SECONDS) * 1000
        answer = request(address, path)
        # If the new sample is late, the controller answers with the old one. That does not count here.
        while path in SAMPLED and json.loads(answer)["sampled_at_ms"] < oldest_ms:
            answer = request(address, path)
        times.append((time.monotonic() - began) * 1000)
    return Count(f"`{path}`: slowest answer, ms", max(times), at_most=LIST_GOAL_MS)


def measure() -> Iterator[Count]:
    setup = Setup(chronik_environment={"CHRONIK_BROKER_REPLICATION__REST_AFTER_MS": "5000"})
    with running("chronik", setup) as cluster:
        address = cluster.rest_address
        fill(cluster, address)
        by_role = {one["is_leader"]: one["rest_address"] for one in get(address, "/v1/controllers")["controllers"]}
        for path in SAMPLED + OTHERS:
            yield slowest(by_role[False], path)
        yield slowest(by_role[True], "/metrics")
        before = cluster.cpu_seconds()
        time.sleep(IDLE_SECONDS)
        percent = (cluster.cpu_seconds() - before) / IDLE_SECONDS * 100
        yield Count("idle: percent of a core", percent, at_most=IDLE_GOAL_PERCENT)
        yield Count("idle: MiB", cluster.memory_mib())
