"""The row of `make bench ARGS=security`, which compares two secured clusters.

One has the ACLs of a company, and the other has none and allows everyone.
"""

import base64
import json
import re
import ssl
from argparse import Namespace
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from http.client import HTTPSConnection
from itertools import count, islice
from pathlib import Path

from clusters import Cluster, Setup, cpu_seconds, running
from counting import Figures
from records import Load, scale
from report import Measure
from rounds import Row, Stage
from trials import Trials

ACL_COUNT = 10_000
ACLS_AT_ONCE = 1_000
USER = "billing"
TOPIC_PREFIX = "team-7.billing."
# Each record is a request. With more partitions, handshakes of more connections would hide part of the difference.
SMALL = Load(20_000, size=256, partitions=1, producers=16, linger="0s", in_flight=1)
SECURE = Setup(is_secure=True)


def post(cluster: Cluster, path: str, body: object) -> None:
    """Calls the REST API as the administrator."""
    data = cluster.folder / "data"
    address = re.findall(r"https://([\w.:]+)", (data / "profile.toml").read_text())[0]
    login = base64.b64encode(b"admin:" + (data / "admin.password").read_bytes().strip()).decode()
    headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
    trust = ssl.create_default_context(cafile=str(cluster.access["ca_file"]))
    with closing(HTTPSConnection(address, timeout=60, context=trust)) as connection:
        connection.request("POST", path, json.dumps(body), headers)
        answer = connection.getresponse()
        text = answer.read().decode()
    if answer.status >= 300:
        raise SystemExit(f"POST {path} failed: {text}")


def acl(user: str, operation: str, name: str, resource: str = "TOPIC", permission: str = "ALLOW") -> dict[str, str]:
    """A name that ends with a dot is a prefix."""
    return {
        "principal": f"User:{user}",
        "host": "*",
        "permission": permission,
        "operation": operation,
        "resource_type": resource,
        "pattern_type": "PREFIXED" if name.endswith(".") else "LITERAL",
        "resource_name": name,
    }


def acls_of_a_company() -> Iterator[dict[str, str]]:
    """Ten for each service of 50 teams: six literal, four prefixed. Some cover the measured topics or user."""
    yield from (acl(USER, "WRITE", TOPIC_PREFIX), acl(USER, "READ", TOPIC_PREFIX), acl("monitor", "DESCRIBE", "*"))
    kinds = ["ads", "orders", "shipping", "inventory", "notifications", "customer-support", "fraud-detection-models"]
    for number in count():
        team, user = f"team-{number % 50}.", f"{kinds[number % len(kinds)]}-{number}"
        own = f"{team}{user}."
        yield from (acl(user, "WRITE", own), acl(user, "READ", team))
        yield from (acl(user, "READ", own, "GROUP"), acl(user, "WRITE", own, "TRANSACTIONAL_ID"))
        yield from (acl(user, "READ", f"shared.events-{number + step}") for step in range(4))
        yield acl(USER if number % 20 == 0 else "reader", "READ", f"{own}public")
        yield acl(user, "READ", f"{team}payroll", permission="DENY")


def small_requests(side: Trials) -> Figures:
    shape, gateway = scale(SMALL, side.factor), {}

    def note(event: str) -> None:
        gateway[event] = cpu_seconds(side.cluster.gateway_pids)

    side.on_event = note
    # Services save their image, with all ACLs, shortly after a topic is created. So all rounds share one.
    with side.topic(shape.partitions, keep=True) as topic:
        side.settle()
        # This user may not describe the cluster's replicas.
        figures = side.write(topic, shape, user=USER, replicas=0)
    return figures | {
        "gateway_us": 1e6 * (gateway["end"] - gateway["begin"]) / figures["records"],
        "cluster_us": 1e6 * figures["cluster_cpu_seconds"] / figures["records"],
    }


def chronik_acls(stack: ExitStack, _: Namespace) -> list[Trials]:
    allow = {"CHRONIK_GATEWAY_SECURITY__ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true"}
    setups = {"With": SECURE, "Without": replace(SECURE, chronik_environment=allow)}
    both = [Trials(name, stack.enter_context(running("chronik", setup))) for name, setup in setups.items()]
    acls = acls_of_a_company()
    for _number in range(ACL_COUNT // ACLS_AT_ONCE):
        post(both[0].cluster, "/v1/acls", {"acls": list(islice(acls, ACLS_AT_ONCE))})
    for side in both:
        side.prefix = f"{TOPIC_PREFIX}load"
        password = Path(str(side.cluster.access["password_file"])).read_text().strip()
        post(side.cluster, "/v1/users", {"name": USER, "password": password})
    return both


ACL_MEASURES = [
    Measure(f"{ACL_COUNT:,} ACLs: {part}'s CPU µs per request", f"{part}_us") for part in ("gateway", "cluster")
]
ROWS = {"chronik-acls": Row(Stage(chronik_acls), small_requests, 60, ACL_MEASURES)}
