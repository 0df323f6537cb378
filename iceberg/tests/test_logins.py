"""Logins to a secured cluster, its registry and a catalog, and the messages when they fail."""

import base64
import hashlib
import json
import subprocess
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from harness.cluster import Cluster
from harness.lake import Lake
from harness.orders import Orders
from harness.process import CHRONIK, DEADLINE_SECONDS
from harness.relay import Request, Response
from harness.servers import ACCESS_KEY
from harness.service import Service

PASSWORD, WRONG = "the-right-password", "a-wrong-secret"
UNAUTHORIZED = Response(401, b'{"error": {"message": "Not authorized", "type": "NotAuthorizedException", "code": 401}}')


@pytest.fixture(scope="module")
def secured() -> Iterator[Cluster]:
    cluster = Cluster(secure=True)
    yield cluster
    cluster.stop()


def administer(cluster: Cluster, *arguments: str) -> None:
    command = [CHRONIK, *arguments, "--profile", cluster.data_dir / "profile.toml"]
    outcome = subprocess.run(command, input=PASSWORD, capture_output=True, text=True, timeout=DEADLINE_SECONDS)
    assert outcome.returncode == 0, outcome.stderr


def secret_file(lake: Lake, name: str, text: str) -> Path:
    """Replaces the file at once, so that a running service never reads a part of it."""
    (lake.folder / "new").write_text(f"{text}\n")
    return (lake.folder / "new").replace(lake.folder / name)


def logins(lake: Lake, password: str = PASSWORD, registry_password: str = PASSWORD) -> dict[str, Any]:
    """Creates a user who is named as the namespace, and returns the settings with which a service logs in."""
    user, ca_file = lake.namespace, lake.cluster.client_settings()["ssl.ca.location"]
    administer(lake.cluster, "user", "create", user, "--password-stdin")
    kafka_file, registry_file = secret_file(lake, "kafka", password), secret_file(lake, "registry", registry_password)
    return {
        "credentials": {"protocol": "SASL_SSL", "ca-file": ca_file, "username": user, "password-file": kafka_file},
        "schema_registry": {"ca-file": ca_file, "user": user, "password-file": registry_file},
    }


def allow(lake: Lake, operation: str, *resource: str) -> None:
    administer(lake.cluster, "acl", "add", "--user", lake.namespace, "--operation", operation, *resource)


def wait_for_log(service: Service, words: str) -> None:
    service.wait_until(f"the log has {words!r}", lambda: words in service.log())


def test_it_needs_only_to_read_the_topic_and_its_group_and_names_a_missing_acl(lake: Lake, secured: Cluster) -> None:
    lake.cluster = secured
    orders = Orders(lake)
    orders.add(3)
    settings = logins(lake)
    allow(lake, "describe", "--topic", orders.topic)
    service = lake.service(**settings).start()
    assert "needs an ACL to read the topic" in service.wait_for_state(orders.topic, "failing")["problem"]

    allow(lake, "read", "--topic", orders.topic)
    orders.check()
    wait_for_log(service, "needs an ACL to read the group")
    allow(lake, "read", "--group", "chronik-iceberg.", "--prefix")
    group = f"chronik-iceberg.{lake.table_name(orders.topic)}"
    service.wait_until("the group has an offset", lambda: secured.group_offsets(group, orders.topic)[0].offset > 0)
    assert PASSWORD not in service.log()

    for operation in ["describe", "read"]:
        acl = ["--user", lake.namespace, "--operation", operation, "--topic", orders.topic]
        administer(secured, "acl", "remove", "--yes", *acl)
    # Once the service has found another topic, its list of topics lacks the first.
    later = Orders(lake, "later")
    allow(lake, "read", "--topic", later.topic)
    service.wait_for_state(later.topic, "running")
    assert "needs an ACL to read the topic" in service.wait_for_state(orders.topic, "failing")["problem"]


def test_a_missing_right_to_a_schema_makes_the_table_wait(lake: Lake, secured: Cluster) -> None:
    lake.cluster = secured
    topic, owner = lake.topic(), f"shared-{lake.namespace}"
    schema = {"type": "record", "name": lake.namespace, "fields": [{"name": "id", "type": "long"}]}
    serialize = AvroSerializer(secured.registry(), json.dumps(schema))
    secured.produce(topic, [serialize({"id": 7}, SerializationContext(owner, MessageField.VALUE))])
    settings = logins(lake)
    allow(lake, "read", "--topic", topic)
    service = lake.service(**settings).start()
    assert "403" in service.wait_for_state(topic, "failing")["problem"]
    assert lake.row_count(topic) == 0

    allow(lake, "read", "--topic", owner)
    assert [(row["id"], row["_error"]) for row in lake.wait_for_rows(topic, 1)] == [(7, None)]


def test_wrong_passwords_are_named_and_make_the_table_wait(lake: Lake, secured: Cluster) -> None:
    lake.cluster = secured
    orders = Orders(lake)
    orders.add(3)
    settings = logins(lake, WRONG, WRONG)
    allow(lake, "read", "--topic", orders.topic)
    service = lake.service(**settings).spawn()
    wait_for_log(service, "the login with [credentials]")
    assert "check username, password-file and sasl-mechanism" in service.log()
    assert not service.is_ready()

    secret_file(lake, "kafka", PASSWORD)
    problem = service.wait_for_state(orders.topic, "failing")["problem"]
    assert "cannot look up schema" in problem and "401" in problem, problem
    assert lake.row_count(orders.topic) == 0
    service.stop()
    secret_file(lake, "registry", PASSWORD)
    service.start()
    orders.check()
    assert not any(word in service.log() for word in [WRONG, PASSWORD, "mirror", "the source"])


def test_a_mistake_in_the_credentials_names_their_table(lake: Lake) -> None:
    outcome = lake.service(credentials={"protocol": "SASL_PLAINTEXT", "username": "a"}).run("--check-config")
    assert outcome.returncode == 64
    assert " credentials: SASL_PLAINTEXT needs username and password-file" in f" {outcome.stderr}"


def test_a_token_file_can_be_corrected_and_replaced_while_it_runs(lake: Lake) -> None:
    orders, relay, accepted = Orders(lake), lake.relay(), ["first-token"]
    relay.rule = lambda request: (
        request.forward() if request.headers.get("authorization") == f"Bearer {accepted[0]}" else UNAUTHORIZED
    )
    orders.add(3)
    service = lake.service(catalog={"url": relay.url, "token-file": secret_file(lake, "token", WRONG)}).spawn()
    wait_for_log(service, "401")
    assert not service.is_ready()
    secret_file(lake, "token", "first-token")
    orders.check()

    accepted[0] = "second-token"
    assert "401" in service.wait_for_state(orders.topic, "failing")["problem"]
    orders.add(3)
    secret_file(lake, "token", "second-token")
    orders.check()
    assert not any(word in service.log() for word in [WRONG, "first-token", "second-token"])


def test_oauth_tokens_are_renewed_and_a_wrong_secret_is_named(lake: Lake) -> None:
    orders, relay = Orders(lake), lake.relay()
    issued: list[str] = []

    def rule(request: Request) -> Response:
        login = request.headers.get("authorization", "")
        if request.path != "/token":
            return request.forward() if login.removeprefix("Bearer ") in issued else UNAUTHORIZED
        if login != f"Basic {base64.b64encode(f'writer:{PASSWORD}'.encode()).decode()}":
            return Response(401, b'{"error": "invalid_client"}')
        form = urllib.parse.parse_qs(request.body.decode())
        assert form == {"grant_type": ["client_credentials"], "scope": ["PRINCIPAL_ROLE:ALL"]}
        issued.append(token := f"issued-{len(issued)}")
        return Response(200, json.dumps({"access_token": token, "token_type": "bearer", "expires_in": 1}).encode())

    relay.rule = rule
    orders.add(3)
    catalog = {
        "url": relay.url,
        "oauth-token-url": f"{relay.url}/token",
        "oauth-client-id": "writer",
        "oauth-client-secret-file": secret_file(lake, "secret", WRONG),
        "oauth-scope": "PRINCIPAL_ROLE:ALL",
    }
    service = lake.service(catalog=catalog).spawn()
    wait_for_log(service, "invalid_client; check oauth-client-id, oauth-client-secret-file and oauth-scope")
    service.stop()
    secret_file(lake, "secret", PASSWORD)
    service.start()
    orders.check()
    service.wait_until(
        "a third token is used",
        lambda: any(one.headers["authorization"] == "Bearer issued-2" for one in relay.requests),
    )
    assert not any(word in service.log() for word in [WRONG, PASSWORD, "issued-"])


def test_sigv4_signs_each_request_with_the_identity_of_the_environment(lake: Lake) -> None:
    orders, relay = Orders(lake), lake.relay()
    orders.add(3)
    lake.service(catalog={"url": relay.url, "aws-region": "eu-west-1", "aws-service": "glue"}).start()
    orders.check()
    assert any(request.is_commit() for request in relay.requests)
    for request in list(relay.requests):
        scope = f"{ACCESS_KEY}/{request.headers['x-amz-date'][:8]}/eu-west-1/glue/aws4_request"
        assert request.headers["authorization"].startswith(f"AWS4-HMAC-SHA256 Credential={scope}, ")
        assert request.headers["x-amz-content-sha256"] == hashlib.sha256(request.body).hexdigest()
