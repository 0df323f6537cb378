"""Starts a Kubernetes cluster of three nodes on this machine, and runs the scenarios of scenarios.py in it.

It needs root and cgroup v1. The cluster has namespaces of its own, and no route out. Its logs stay in
target/kubernetes/logs. CHRONIK_BIN_DIR is the folder of the program to test.
"""

import argparse
import gzip
import hashlib
import io
import json
import os
import platform
import shutil
import signal
import subprocess
import sys
import tarfile
from pathlib import Path

from scenarios import SCENARIOS
from tools import CACHE, HERE, PREVIOUS, PREVIOUS_COMMIT, PROGRAM, ROOT, TARGET, WORK, run, wait_until

# What the cluster would set for the whole machine, if it were not confined.
MACHINE_SETTINGS = [
    "/proc/sys/vm/overcommit_memory",
    "/proc/sys/vm/panic_on_oom",
    "/proc/sys/kernel/panic",
    "/proc/sys/kernel/panic_on_oops",
    "/proc/sys/kernel/keys/root_maxkeys",
    "/proc/sys/kernel/keys/root_maxbytes",
    "/proc/sys/net/bridge/bridge-nf-call-iptables",
    "/proc/sys/net/ipv4/ip_forward",
    "/proc/sys/net/netfilter/nf_conntrack_max",
    "/proc/sys/net/netfilter/nf_conntrack_buckets",
]
FOLDERS = ["kubernetes/bin", "helm/bin", "conda-forge/bin", "kubernetes-node/usr/bin", "kubernetes-node/usr/sbin"]
# Nothing is inherited, so that no proxy, credential or other cluster of the caller is used.
ENVIRONMENT = {
    "PATH": ":".join([*(str(CACHE / folder) for folder in FOLDERS), "/usr/sbin:/usr/bin:/sbin:/bin"]),
    "LD_LIBRARY_PATH": str(CACHE / f"kubernetes-node/usr/lib/{platform.machine()}-linux-gnu"),
    "CNI_PLUGINS": str(CACHE / "kubernetes/lib/cni"),
    "HOME": str(WORK),
    "WORK": str(WORK),
    "KUBECONFIG": str(WORK / "kubeconfig"),
    "CARGO_TARGET_DIR": str(TARGET),
    "CHRONIK_BIN_DIR": str(PROGRAM.parent),
    "CHRONIK_TEST_CACHE": str(CACHE),
    "PYTHONUNBUFFERED": "1",
}


def machine_settings() -> dict[str, str]:
    return {name: Path(name).read_text() for name in MACHINE_SETTINGS if Path(name).exists()}


def archive(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


def build_pause_image() -> None:
    """The container that holds a pod's namespaces."""
    run("gcc", "-static", "-xc", "-o", WORK / "pause", "-", stdin="#include <unistd.h>\nint main() { pause(); }")
    layer = archive({"pause": (WORK / "pause").read_bytes()})
    config = {
        "architecture": run("dpkg", "--print-architecture").strip(),
        "os": "linux",
        "config": {"Entrypoint": ["/pause"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": ["pause:local"], "Layers": ["layer.tar"]}]
    files = {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    (WORK / "pause.tar").write_bytes(archive(files | {"layer.tar": layer}))


def build_image(program: Path, tag: str, file: Path) -> None:
    settings = {"CHRONIK_PROGRAM": str(program), "CHRONIK_IMAGE_TAG": tag, "CARGO_TARGET_DIR": str(WORK)}
    images = Path(run(ROOT / "scripts/packages.sh", "images", env=settings).strip())
    file.write_bytes(gzip.decompress(images.read_bytes()))


def build_chronik_image() -> None:
    stamp, built = WORK / "chronik.stamp", f"{PROGRAM} {PROGRAM.stat().st_mtime_ns}"
    if not stamp.exists() or stamp.read_text() != built:
        build_image(PROGRAM, "first", WORK / "chronik.tar")
        stamp.write_text(built)


def build_previous_program() -> Path:
    """The first time, this is a whole build. So it has no timeout, and runs before the cluster needs the cores."""
    folder = subprocess.check_output([ROOT / "scripts/build-release.sh", PREVIOUS_COMMIT], text=True)
    return Path(folder.strip()) / "chronik"


def prepare_previous_release(program: Path) -> None:
    if not (PREVIOUS / "chronik.tar").exists():
        PREVIOUS.mkdir(exist_ok=True)
        # The chart has links to other parts of deploy/.
        run("git", "-C", ROOT, "archive", f"--output={PREVIOUS / 'deploy.tar'}", PREVIOUS_COMMIT, "deploy")
        run("tar", "--extract", "--file", PREVIOUS / "deploy.tar", "--directory", PREVIOUS)
        build_image(program, "previous", PREVIOUS / "chronik.tar")


def box_pid() -> int | None:
    """The process that holds the cluster's box. Its cgroup shows that the id has not passed to another process."""
    try:
        pid = int((WORK / "pid").read_text())
        return pid if f"chronik-kubernetes-{pid}" in Path(f"/proc/{pid}/cgroup").read_text() else None
    except FileNotFoundError:
        return None


def start() -> None:
    stop()
    shutil.rmtree(WORK, ignore_errors=True)
    WORK.mkdir(mode=0o700, parents=True)
    (WORK / "logs").mkdir()
    build_pause_image()
    with (WORK / "logs/control.log").open("w") as log:
        script, nothing = HERE / "cluster/start.sh", subprocess.DEVNULL
        box = subprocess.Popen(script, env=ENVIRONMENT, stdin=nothing, stdout=log, stderr=log, start_new_session=True)
    (WORK / "pid").write_text(str(box.pid))
    build_chronik_image()
    wait_until("Kubernetes runs", lambda: (WORK / "ready").exists() or box.poll() is not None, 400)
    assert box.poll() is None, f"Kubernetes did not start: see {WORK / 'logs'}"


def remove_cgroups() -> bool:
    for folder in (WORK / "cgroups").read_text().splitlines():
        if Path(folder).exists():
            run("find", folder, "-depth", "-type", "d", "-delete")
    return True


def stop() -> None:
    if pid := box_pid():
        os.kill(pid, signal.SIGKILL)
    if (WORK / "cgroups").exists():
        wait_until("the cluster's processes have ended", remove_cgroups)
        run("rm", "-rf", "--one-file-system", *(path for path in WORK.iterdir() if path.name != "logs"))


def inside(command: list[str]) -> int:
    pid = box_pid()
    if not pid:
        sys.exit("no cluster runs: start one with --keep")
    enter = ["nsenter", f"--target={pid}", "--net", "--mount", "--uts", f"--pid=/proc/{pid}/ns/pid_for_children"]
    return subprocess.run([*enter, "env", f"--chdir={ROOT}", *command], env=ENVIRONMENT).returncode


def test(names: list[str], keep: bool) -> int:
    before, results = machine_settings(), WORK / "passed"
    try:
        previous = build_previous_program() if "upgrade-from-previous" in names else None
        if not box_pid():
            start()
        build_chronik_image()
        if previous:
            prepare_previous_release(previous)
        results.write_text("")
        inside([sys.executable, str(HERE / "scenarios.py"), *names])
        passed = len(results.read_text().split())
    except Exception as error:
        print(f"!!! {error}")
        passed = 0
    finally:
        if not keep:
            stop()
    after = machine_settings()
    if before.items() <= after.items():
        print("ok      the machine's settings are unchanged")
        passed += 1
    else:
        print(f"FAILED  the machine's settings changed from {before} to {after}")
    failed = len(names) + 1 - passed
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=f"default: all of {', '.join(SCENARIOS)}")
    parser.add_argument("--keep", action="store_true", help="leave the cluster running; the next run uses it")
    parser.add_argument("--stop", action="store_true", help="only stop a cluster that was kept")
    parser.add_argument("--exec", nargs=argparse.REMAINDER, help="only run a command, such as kubectl, in a kept one")
    arguments = parser.parse_args()
    if unknown := set(arguments.scenarios) - set(SCENARIOS):
        parser.error(f"unknown scenario: {', '.join(sorted(unknown))}")
    if os.geteuid() != 0 or not Path("/sys/fs/cgroup/memory").is_dir():
        parser.error("this needs root, and a machine with cgroup v1")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if arguments.stop:
        stop()
        return 0
    if arguments.exec:
        return inside(arguments.exec)
    if not PROGRAM.is_file():
        parser.error(f"{PROGRAM} does not exist: build it, or set CHRONIK_BIN_DIR")
    return test(arguments.scenarios or list(SCENARIOS), arguments.keep)


if __name__ == "__main__":
    sys.exit(main())
