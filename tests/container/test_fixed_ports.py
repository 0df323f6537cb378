"""What needs the well-known ports, which are free in the network of run.sh: `chronik dev`, and the sample configs."""

import json
import re
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

from engine import (
    DEADLINE,
    IMAGE,
    PROGRAM,
    ROOT,
    SMALL,
    WORK,
    WithImage,
    attempt,
    budget,
    get,
    run,
    use_kafka,
    wait_for,
    wait_for_health,
)

ROLES = ("controller", "broker", "gateway")
# The default would refuse writes on a machine whose disk is nearly full.
SMALL_RESERVE = "CHRONIK_BROKER_STORAGE__RESERVE_BYTES=134217728"


def secured(sample: str) -> str:
    """Does what step 3 of docs/security.md#set-up-a-new-cluster says."""
    tables = r"^# \[(service-tls|http-tls|security|listener\.clients)\]\n(# .*\n)+|^# metrics-password-file.*"
    text = re.sub(tables, lambda found: re.sub(r"(?m)^# ", "", found[0]), sample, flags=re.MULTILINE)
    return re.sub(r'(?m)^((advertised-)?listeners|broker-addresses) = \["', r"\g<0>clients://", text)


class FixedPorts(WithImage):
    def spawn(self, arguments: str) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            f"env {SMALL_RESERVE} {PROGRAM} {arguments}".split(), stdout=subprocess.PIPE, text=True
        )
        self.addCleanup(process.__exit__, None, None, None)
        self.addCleanup(process.terminate)
        return process

    def test_dev_avoids_a_taken_port_8080_and_takes_it_again_when_it_is_free(self) -> None:
        dev = f"dev {SMALL} --data-dir {tempfile.mkdtemp(dir=WORK)}"
        with socket.create_server(("0.0.0.0", 8080)):
            self.assertIn("--rest-port", attempt(f"{PROGRAM} {dev} --rest-port 8080").stderr)
            launcher = self.spawn(dev)
            assert launcher.stdout
            (variable,) = next(line.split()[2:3] for line in launcher.stdout if " export CHRONIK_" in line)
            self.assertRegex(variable, r"^CHRONIK_REST_URL=http://127.0.0.1:\d{5}$")
            run("kcat -b 127.0.0.1:9092 -t orders -P", "hello\n")
            self.assertIn("console.js", get("http://127.0.0.1:8090/")[1])
            self.assertIn("orders", run(f"env {variable} {PROGRAM} topic list"))
            launcher.terminate()
            self.assertEqual(launcher.wait(DEADLINE), 0)
        output = self.spawn(f"{dev} --json").stdout
        assert output
        self.assertEqual(json.loads(output.readline())["rest"], ["127.0.0.1:8080"])
        self.assertIn("orders", run(f"{PROGRAM} topic list"))

    def test_the_configs_for_one_machine_fit_it_and_serve_the_console(self) -> None:
        folder = Path(tempfile.mkdtemp(dir=WORK))
        for role in ROLES:
            config = (ROOT / f"deploy/one-machine/{role}.toml").read_text().replace("/var/lib", str(folder))
            (folder / f"{role}.toml").write_text(config + '\n[telemetry]\nlog-filter = "error"\n')
            self.spawn(f"{role} --config {folder}/{role}.toml")
        wait_for(lambda: attempt(f"{PROGRAM} topic create notes").returncode == 0, lambda: "no topic")
        wait_for(lambda: attempt("curl -fs --noproxy * 127.0.0.1:9644/readyz").returncode == 0, lambda: "no gateway")
        use_kafka("127.0.0.1:9092")
        run(f"{PROGRAM} topic produce notes", "hello\n")
        self.assertEqual(run("kcat -b 127.0.0.1:9092 -t notes -C -e -q"), "hello")
        self.assertIn("console.js", get("http://127.0.0.1:8090/")[1])
        total = sum(budget(f"http://127.0.0.1:{port}/metrics") for port in (8080, 9645, 9644))
        self.assertIn(f"add up to {total / 1024} GiB", (ROOT / "docs/install.md").read_text())

    def test_the_secured_samples_start_without_folders_from_systemd(self) -> None:
        folder = Path(tempfile.mkdtemp(dir=WORK))
        certs = f"{PROGRAM} certs"
        run(f"{certs} ca --dir {folder}")
        run(f"{certs} listener clients --host kafka.example.org --dir {folder}")
        for name in ("admin", "metrics"):
            (folder / f"{name}.password").write_text(f"password of {name}\n")
        machines = [(role, number) for role in ROLES for number in ([1] if role == "gateway" else [1, 2, 3])]
        for role, number in machines:
            name = f"{role}-{number}"
            hosts = f"{name},kafka.example.org" if role == "gateway" else name
            run(f"{certs} service {name} --role {role} --host {hosts} --dir {folder}")
            config = secured((ROOT / f"deploy/config/{role}.toml").read_text())
            # The list of controllers is the same on all machines, and its lines begin with spaces.
            config = re.sub(rf'(?m)^(\S+ = "[^"]*){role}-1', rf"\g<1>{name}", config)
            (folder / f"{name}.toml").write_text(config.replace(f"{role}-id = 1", f"{role}-id = {number}"))
        for path in [folder, *folder.iterdir()]:
            shutil.chown(path, 65532)
        run("docker network create samples")
        self.addCleanup(attempt, "docker network rm samples")
        machine = f"--network samples -v {folder}:/etc/chronik:ro --tmpfs /var/lib:uid=65532 -e {SMALL_RESERVE}"
        machine += " -e CHRONIK_ALLOW_VOLATILE_DATA=true"
        containers = []
        for role, number in machines:
            name = f"{role}-{number}"
            aliases = f"--network-alias {name}" + " --network-alias kafka.example.org" * (role == "gateway")
            containers.append(self.start(f"{machine} {aliases} {IMAGE} {role} --config /etc/chronik/{name}.toml"))
        for container in containers:
            wait_for_health(container)

        login = "--ca-file /etc/chronik/ca.crt --login admin --login-password-file /etc/chronik/admin.password"
        command = f"docker run --rm -i {machine} {IMAGE} {{}} {login} --rest-url https://controller-1:8080".format
        run(command("topic create orders"))
        run(command("topic produce orders"), "hello\n")
        self.assertEqual((folder / "controller-1.toml").read_text().count('\naudit-log = "/var/lib/chronik/'), 1)
        self.assertIn("nothing is open", run(command("cluster security")))
