"""Runs the commands of docs/install.md as they are printed, with the files of a release. run.sh starts this."""

import json
import os
import re
import shlex
import signal
import subprocess
import tarfile
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path

WORK = Path(os.environ["WORK"])
FILES, SOURCE = WORK / "files", WORK / "source"
HELM = Path(os.environ["CHRONIK_TEST_CACHE"]) / "helm/bin"
RELEASED = os.environ["RELEASED_IMAGE"]
IMAGE, _, VERSION = RELEASED.rpartition(":")
ICEBERG = f"{IMAGE}-iceberg:{VERSION}"
DEADLINE = 300
KCAT = "kcat -b 127.0.0.1:9092"
# The other services of the compose files have images that cannot be pulled here.
SERVICES = "controller-{1,2,3} broker-{1,2,3} gateway-{1,2}"
# Boots this machine's files under an overlay, without its own units and mounts, and with the release's files in /srv.
BOOT = """
mount -t tmpfs none .
cd "$PWD"
mkdir upper work system
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work system
rm -rf system/usr/sbin/policy-rc.d system/etc/fstab system/etc/systemd/system/*
printf '[Unit]\\nDescription=Nothing\\n' >system/etc/systemd/system/nothing.target
settings=system/etc/systemd/system.conf.d
mkdir -p "$settings"
printf '[Manager]\\nDefaultEnvironment=CHRONIK_ALLOW_VOLATILE_DATA=true\\n' >"$settings/overlay.conf"
exec systemd-nspawn --quiet --directory=system --boot --private-network --register=no --keep-unit --console=pipe \
    --link-journal=no --timezone=off --resolv-conf=off --machine=chronik-release --bind-ro="$WORK/files:/srv" \
    -- --unit=nothing.target
"""


def commands(text: str, page: Path = SOURCE / "docs/install.md") -> str:
    """The one block of a page that contains this text, without comments, and with the placeholders filled in."""
    (block,) = (block for block in page.read_text().split("```")[1::2] if text in block)
    return re.sub(r" +#.*", "", block).replace("IMAGE:", f"{IMAGE}:").replace("VERSION", VERSION).strip()


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.3)


def setUpModule() -> None:
    push = [SOURCE / "scripts/release/push-image.sh", FILES]
    subprocess.run(push, env=os.environ | {"CHRONIK_IMAGE": IMAGE}, check=True, timeout=DEADLINE)


class Terminal(unittest.TestCase):
    """A user in a new folder that has only the release's files, whose engine has no images."""

    def setUp(self) -> None:
        self.folder = Path(tempfile.mkdtemp(dir=WORK))
        self.shell = ["bash", "-e", "-o", "pipefail", "-c"]
        for file in FILES.glob("chronik*"):
            os.link(file, self.folder / file.name)
        self.sh("docker ps -aq | xargs -r docker rm --force; docker system prune --all --force")

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        command = [*self.shell, script]
        return subprocess.run(command, cwd=self.folder, input="", capture_output=True, text=True, timeout=DEADLINE)

    def sh(self, script: str) -> str:
        ended = self.attempt(script)
        self.assertEqual(ended.returncode, 0, f"{script}\n{ended.stdout}{ended.stderr}")
        return ended.stdout.strip()

    def wait_until(self, script: str) -> None:
        wait_for(script, lambda: self.attempt(script).returncode == 0)

    def start(self, script: str) -> None:
        """Runs commands in a second terminal until the cluster is up, and presses Ctrl-C there after the test."""
        log = self.folder / "terminal.log"
        with log.open("w") as output:
            process = subprocess.Popen(
                [*self.shell, script], cwd=self.folder, stdout=output, stderr=output, start_new_session=True
            )
        wait_for(script, lambda: "Chronik is up" in log.read_text() or process.poll() is not None)
        self.assertIsNone(process.poll(), log.read_text())
        self.addCleanup(process.wait, DEADLINE)
        self.addCleanup(os.killpg, process.pid, signal.SIGINT)

    def check_record(self, kcat: str = KCAT) -> None:
        self.wait_until(f"{kcat} -L | grep ' broker '")
        self.sh(f"echo hello | {kcat} -t greetings -P")
        self.assertEqual(self.sh(f"{kcat} -t greetings -C -e -q"), "hello")


class Files(Terminal):
    def test_the_release_has_each_file_of_the_table(self) -> None:
        rows = re.findall(r"^\| `chronik.VERSION[^|]*", (SOURCE / "docs/install.md").read_text(), re.MULTILINE)
        names = re.findall(r"`(.*?)`", "".join(rows).replace("VERSION", VERSION))
        self.assertGreater(len(names), 5)
        self.assertEqual([name for name in names if not any(FILES.glob(name))], [])

    def test_each_tarball_has_the_program_and_its_guide(self) -> None:
        tarballs = [*FILES.glob("*-linux.tar.gz"), *FILES.glob("*-macos.tar.gz")]
        self.assertTrue(tarballs)
        for file in tarballs:
            with tarfile.open(file) as tarball:
                names = {name.partition("/")[2] for name in tarball.getnames()}
            self.assertLessEqual({"bin/chronik", "INSTALL.md", "LICENSE", "THIRD-PARTY-NOTICES"}, names, file.name)
            if file.name.endswith("-linux.tar.gz"):
                self.assertLessEqual({"bin/chronik-iceberg", "THIRD-PARTY-NOTICES-ICEBERG"}, names, file.name)

    def test_the_tarball_starts_a_cluster(self) -> None:
        self.start(commands("bin/chronik dev"))
        self.check_record()

    def test_each_pod_of_the_chart_has_the_released_image(self) -> None:
        install = commands("helm install", SOURCE / "docs/kubernetes.md").splitlines()[0]
        objects = self.sh(f"PATH={shlex.quote(str(HELM))}; {install.replace('install', 'template')}")
        self.assertEqual(set(re.findall(r'^ +image: "?([^"\n]*)', objects, re.MULTILINE)), {RELEASED})


class Containers(Terminal):
    def compose(self, file: str, before: str = "") -> str:
        """Unpacks the compose files, and returns the start of a script that uses them. Checks what they mount."""
        unpack = commands("compose.tar.gz")
        self.sh(unpack)
        prefix = f"{before}\n{unpack.splitlines()[-1]}\n"
        self.addCleanup(self.sh, f"{prefix}docker compose -f {file} down --volumes --timeout 1")
        services = json.loads(self.sh(f"{prefix}docker compose -f {file} config --format json"))["services"]
        sources = [v["source"] for one in services.values() for v in one.get("volumes", []) if v["type"] == "bind"]
        self.assertEqual([path for path in sources if "/secrets/" not in path and not os.path.exists(path)], [])
        return prefix

    def running_images(self) -> set[str]:
        return set(self.sh("docker ps --format '{{.Image}}'").split())

    def test_the_registry_has_the_image_for_each_architecture_that_was_built(self) -> None:
        built = [file.name.split("-")[-1].removesuffix(".tar.gz") for file in FILES.glob("*-images-*")]
        for image in (RELEASED, ICEBERG):
            parts = json.loads(self.sh(f"docker manifest inspect {image}"))["manifests"]
            self.assertCountEqual([part["platform"]["architecture"] for part in parts], built)

    def test_the_iceberg_image_accepts_the_settings_of_its_compose_file(self) -> None:
        file = "deploy/iceberg/compose.yaml"
        check = f"docker compose -f {file} run --rm --no-deps iceberg --config /etc/chronik/iceberg.toml --check-config"
        self.assertIn("good", self.sh(self.compose(file) + check))
        self.assertIn(ICEBERG, self.sh("docker images --format '{{.Repository}}:{{.Tag}}'").split())

    def test_the_image_is_pulled_and_starts_a_cluster(self) -> None:
        self.start(commands("docker run"))
        self.check_record()

    def test_the_archive_replaces_the_registry(self) -> None:
        load, variables = commands("docker load").splitlines()
        self.sh(load)
        self.sh(self.compose("deploy/dev/compose.yaml", variables) + commands("deploy/dev/compose.yaml"))
        self.assertEqual(self.running_images(), {f"chronik:{VERSION}"})
        self.check_record()

    def test_compose_with_one_container(self) -> None:
        self.sh(self.compose("deploy/dev/compose.yaml") + commands("deploy/dev/compose.yaml"))
        self.assertEqual(self.running_images(), {RELEASED})
        self.assertIn("orders-value", self.sh("curl -fsS http://127.0.0.1:8090/registry/subjects"))
        self.check_record()

    def test_compose_with_a_container_for_each_service(self) -> None:
        self.sh(f"{self.compose('deploy/compose.yaml')}{commands('deploy/compose.yaml')} --wait {SERVICES}")
        self.assertEqual(self.running_images(), {RELEASED})
        self.check_record()

    def test_compose_with_security(self) -> None:
        prefix = self.compose("deploy/secure/compose.yaml")
        secrets, up, kcat = commands("deploy/secure/compose.yaml").splitlines()
        self.sh(f"{prefix}{secrets}\n{up} --wait {SERVICES}")
        self.assertEqual(self.running_images(), {RELEASED})
        self.check_record(kcat.removesuffix(" -L").replace("deploy/", f"chronik-{VERSION}-compose/deploy/"))


class Machine(Terminal):
    """A terminal in a container with systemd. What is installed there ends with it."""

    def setUp(self) -> None:
        super().setUp()
        namespaces = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        quiet = subprocess.DEVNULL
        machine = subprocess.Popen([*namespaces, *self.shell, BOOT], cwd=self.folder, stdin=quiet, stdout=quiet)
        self.addCleanup(machine.wait)
        self.addCleanup(machine.kill)
        find = f'pgrep --exact systemd --parent "$(pgrep --exact systemd-nspawn --parent {machine.pid})"'
        wait_for("systemd starts", lambda: machine.poll() is not None or self.attempt(find).returncode == 0)
        path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        self.shell = ["nsenter", "--all", "--target", self.sh(find), "env", "-i", "--chdir=/srv", path, *self.shell]
        self.wait_until("systemctl is-active nothing.target")

    def test_the_debian_package_runs_as_services(self) -> None:
        self.sh(commands("apt install"))
        self.check_record()
        self.sh("cp /usr/share/doc/chronik/examples/broker.toml /etc/chronik/")
        self.sh(commands("--check-config").splitlines()[0])
        self.sh("chronik iceberg --config /usr/share/doc/chronik/examples/iceberg.toml --check-config")

    def test_the_tarball_runs_as_services_by_its_own_guide(self) -> None:
        unpack, name = commands("bin/chronik dev").splitlines()[0], f"chronik-{VERSION}-x86_64-linux"
        self.sh(f"{unpack} --directory /opt")
        subprocess.run(unpack.split(), cwd=self.folder, check=True)
        self.sh(f"cd /opt/{name}\n{commands('useradd', self.folder / name / 'INSTALL.md')}")
        self.check_record()


if __name__ == "__main__":
    unittest.main()
