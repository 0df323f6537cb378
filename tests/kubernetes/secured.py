"""A release with security on, a bucket, and one load balancer for clients outside of Kubernetes."""

import json
import secrets
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from chart import Object, make_secrets, of_kind, render
from load import PARTITIONS, TOPIC, clients
from release import Release
from tools import WORK, refusal, run, wait_until

# cluster/control-plane.sh sets these up.
CONTROL, BALANCER, OUTSIDE_HOST = "10.200.0.254", "10.201.0.100", "kafka.outside.test"
S3 = f"http://{CONTROL}:8333"
NO_INSTANCE_ROLE = [{"name": "AWS_EC2_METADATA_DISABLED", "value": "true"}]
# This list replaces the one in values.yaml.
VARIABLES = [*NO_INSTANCE_ROLE, {"name": "CHRONIK_ALLOW_VOLATILE_DATA", "value": "true"}]
VALUES = {
    "security": {"enabled": True},
    "external": {"enabled": True, "host": OUTSIDE_HOST, "port": 443},
    "bucket": {"url": "s3://records", "endpoint": S3, "region": "us-east-1", "credentialsSecret": "bucket"},
    "monitoring": {"dashboards": {"enabled": True}},
    "controller": {"env": VARIABLES},
    "broker": {"env": VARIABLES, "config": {"tier": {"upload-after-ms": 5000}}},
}
# The cluster has neither operator. Their objects are only rendered, and the test does what they ask for.
FOR_OPERATORS = {
    "security": {"enabled": True, "certManager": {"enabled": True}},
    "monitoring": {"podMonitors": {"enabled": True}},
}


def s3(key: str, method: str) -> str:
    signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    return run("curl", "-fsS", *signed, "-K-", "-X", method, f"{S3}/records", stdin=f'user = "chronik:{key}"')


@contextmanager
def bucket(folder: Path) -> Iterator[str]:
    """Runs an S3 server, and yields its secret key."""
    key = secrets.token_hex(16)
    identity = {"name": "chronik", "credentials": [{"accessKey": "chronik", "secretKey": key}], "actions": ["Admin"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    command = f"""weed server -dir=. -ip={CONTROL} -master.telemetry=false -master.volumeSizeLimitMB=64 -volume.max=100
        -volume.minFreeSpace=0 -filer -filer.localSocket=filer.sock -s3 -s3.config=s3.json -s3.localSocket=s3.sock"""
    with (WORK / "logs/s3.log").open("w") as log:
        server = subprocess.Popen(command.split(), cwd=folder, stdout=log, stderr=log)
    try:
        wait_until("the bucket exists", lambda: s3(key, "PUT") is not None)
        yield key
    finally:
        server.kill()
        server.wait()


def check_outside(release: Release, folder: Path, login: Object) -> None:
    """Debian's kcat has a librdkafka that merges brokers with the same address."""
    status = {"status": {"loadBalancer": {"ingress": [{"ip": BALANCER}]}}}
    release.kubectl("patch", "service/chronik-external", "--subresource=status", "--patch", json.dumps(status))
    release.chronik(f"topic create outside --partitions {PARTITIONS}")
    (folder / "kcat.conf").write_text("".join(f"{key}={value}\n" for key, value in login.items()))
    kcat = ["timeout", 60, "ip", "netns", "exec", "outside", "kcat", "-F", folder / "kcat.conf", "-t", "outside"]
    kcat += ["-b", f"{OUTSIDE_HOST}:443"]
    wait_until("the load balancer answers", lambda: f"{PARTITIONS} partitions" in run(*kcat, "-L"), 60)
    assert f"broker 3 at {OUTSIDE_HOST}:446" in run(*kcat, "-L"), "a new installation has a port for each broker"
    for partition in range(PARTITIONS):
        run(*kcat, "-P", "-p", partition, stdin=f"{partition}\n")
    assert sorted(map(int, run(*kcat, "-C", "-e").split())) == list(range(PARTITIONS))
    assert "authentication" in refusal(lambda: run(*kcat, "-L", "-m", 3, "-X", "sasl.password=wrong")).lower()


def check_monitors(release: Release, objects: Object, made: Object, folder: Path) -> None:
    scraped = 0
    for monitor in (one["spec"] for one in of_kind(objects, "PodMonitor")):
        endpoint = monitor["podMetricsEndpoints"][0]
        token = endpoint["authorization"]["credentials"]
        for pod in release.pods().values():
            if monitor["selector"]["matchLabels"].items() <= pod["metadata"]["labels"].items():
                ports = {one["name"]: one["containerPort"] for one in pod["spec"]["containers"][0]["ports"]}
                address = f"::{pod['status']['podIP']}:{ports[endpoint['port']]}"
                url = f"{endpoint['scheme']}://{endpoint['tlsConfig']['serverName']}/metrics"
                header = f"Authorization: Bearer {made[token['name']][token['key']]}"
                curl = ["curl", "-fsS", "--cacert", folder / "ca.crt", "--connect-to", address, "-H@-", url]
                assert "chronik_tls_certificate_expiry" in run(*curl, stdin=header)
                scraped += 1
    assert scraped == 9, scraped


def check(pause_max: float) -> None:
    release, folder = Release(f"secured-{secrets.token_hex(2)}"), Path(tempfile.mkdtemp(dir=WORK))
    objects = render(VALUES | FOR_OPERATORS, namespace=release.namespace)
    made = make_secrets(objects, folder)
    password = made["chronik-passwords"]["admin"]
    release.access = {
        "CHRONIK_REST_URL": f"https://chronik-rest.{release.domain}:8080",
        "CHRONIK_CA_FILE": str(folder / "ca.crt"),
        "CHRONIK_USER": "admin",
        "CHRONIK_PASSWORD": password,
    }
    login = {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(folder / "ca.crt"),
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "admin",
        "sasl.password": password,
    }
    release.create_namespace()
    with bucket(folder) as key:
        made["bucket"] = {"AWS_ACCESS_KEY_ID": "chronik", "AWS_SECRET_ACCESS_KEY": key}
        for name, data in made.items():
            release.apply("Secret", {"name": name}, stringData=data)
        release.install(VALUES)
        release.kubectl("exec", "chronik-controller-1", "--", "chronik", "cluster", "security", "--check")
        in_broker = ["exec", "chronik-broker-1", "--", "chronik"]
        release.kubectl(*in_broker, "broker", "may-stop", "--wait=60s")
        assert "403" in refusal(lambda: release.kubectl(*in_broker, "topic", "create", "refused"))
        check_outside(release, folder, login)
        check_monitors(release, objects, made, folder)
        release.chronik(f"topic create {TOPIC} --partitions {PARTITIONS} --config remote.storage.enable=true")
        with clients("upgrade with TLS and logins", release.bootstrap, pause_max, login):
            release.upgrade("image.tag=second")
        wait_until("records are in the bucket", lambda: "manifest" in s3(key, "GET"))
        release.uninstall()
