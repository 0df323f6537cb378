"""Renders the chart, and makes the Secrets, files and variables that its pods would get."""

import json
import re
import secrets
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import yaml
from tools import CHART, HELM, PROGRAM, run

Object = dict[str, Any]
ROLES = ["controller", "broker", "gateway"]


def render(
    values: Object,
    release: str = "chronik",
    namespace: str = "data",
    chart: Path = CHART,
    upgrade: bool = False,
    cluster: Sequence[str] = (),
) -> Object:
    """The objects by KIND/NAME. `cluster` has the flags from api_server.py, without which `lookup` finds nothing."""
    flags = ["--namespace", namespace, f"--is-upgrade={upgrade}", "--values=-", *cluster]
    text = run(HELM, "template", release, chart, *flags, stdin=json.dumps(values))
    objects = [one for one in yaml.load_all(text, yaml.CSafeLoader) if one]
    named = {f"{one['kind']}/{one['metadata']['name']}": one for one in objects}
    assert len(named) == len(objects), "two objects have the same name"
    return named


def of_kind(objects: Object, *kinds: str) -> list[Object]:
    return [one for one in objects.values() if one["kind"] in kinds]


def make_secrets(objects: Object, folder: Path) -> dict[str, dict[str, str]]:
    """Passwords, and in place of cert-manager, certificates with exactly the names that the chart requests."""
    made = {"chronik-passwords": {key: secrets.token_hex(16) for key in ["admin", "metrics", "stop-check"]}}
    run(PROGRAM, "certs", "ca", "--dir", folder)
    for spec in (one["spec"] for one in of_kind(objects, "Certificate") if not one["spec"].get("isCA")):
        role = spec["uris"][0].removeprefix("chronik://service/")
        hosts = ",".join(spec["dnsNames"] + spec.get("ipAddresses", []))
        run(PROGRAM, "certs", "service", role, "--role", role, "--host", hosts, "--dir", folder)
        files = {"tls.crt": f"{role}.crt", "tls.key": f"{role}.key", "ca.crt": "ca.crt"}
        made[spec["secretName"]] = {key: (folder / name).read_text() for key, name in files.items()}
    return made


def environment(container: Object, zone: str = "") -> dict[str, str]:
    """As the kubelet makes it for pod 2."""
    fields = {
        "metadata.name": f"chronik-{container['name']}-2",
        "metadata.labels['apps.kubernetes.io/pod-index']": "2",
        "metadata.labels['topology.kubernetes.io/zone']": zone,
        "status.podIP": "10.0.0.2",
    }
    made = {"AWS_EC2_METADATA_DISABLED": "true"}
    for one in container["env"]:
        value = one.get("value") or fields[one["valueFrom"]["fieldRef"]["fieldPath"]]
        made[one["name"]] = re.sub(r"\$\((\w+)\)", lambda found: made[found[1]], value)
    return made


def mount(spec: Object, contents: Object, root: Path) -> None:
    """Writes the files of a pod's ConfigMaps and Secrets below `root`."""
    volumes = {volume["name"]: volume for volume in spec["volumes"]}
    for one in spec["containers"][0]["volumeMounts"]:
        if one["name"] not in ("data", "wal"):
            volume, folder = volumes[one["name"]], root / one["mountPath"].lstrip("/")
            if "projected" in volume:
                # Any CA can stand for that of the API server, which --check-config does not call.
                source, data = {}, {"token": "of-the-pod", "ca.crt": contents["chronik-gateway-tls"]["ca.crt"]}
            else:
                source = volume.get("secret") or volume["configMap"]
                data = contents[source.get("secretName") or source["name"]]
            for item in source.get("items") or [{"key": key, "path": key} for key in data]:
                (folder / item["path"]).parent.mkdir(parents=True, exist_ok=True)
                (folder / item["path"]).write_text(data[item["key"]].replace('"/etc/', f'"{root}/etc/'))
