"""Quick tests of the release's workflows and scripts, and of a checkout on Windows. `make test` runs them."""

import os
import re
import subprocess
import sys
import tarfile
import tempfile
import tomllib
import unittest
from pathlib import Path
from typing import Any

import yaml

ROOT = Path(__file__).resolve().parents[2]
SCRIPTS = ROOT / "scripts/release"
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
IMAGE = "registry.example.test/owner/chronik"
WORKFLOWS = {file.name: yaml.safe_load(file.read_text()) for file in (ROOT / ".github/workflows").glob("*.yml")}
JOBS = WORKFLOWS["release.yml"]["jobs"]
FOR_A_TAG = "github.event_name == 'push'"
# The first version of each action that runs on Node.js 24.
NODE_24 = {"cache": 5, "checkout": 5, "deploy-pages": 5, "download-artifact": 7, "setup-go": 6, "setup-node": 5}
NODE_24 |= {"setup-java": 5, "setup-python": 6, "upload-artifact": 6, "upload-pages-artifact": 5}
# Stands for GitHub's client. The release is the folder in RELEASE.
GH = """#!/usr/bin/env bash
case $2 in
view) [ -d "$RELEASE" ] || { echo "${GH_ERROR:-release not found}" >&2 && exit 1; }
    echo "${IS_DRAFT:-true}" && ls "$RELEASE" ;;
create) [[ " $* " = *" --draft "* ]] && mkdir "$RELEASE" ;;
download) cat "$RELEASE/$5" ;;
upload) cp "$5" "$RELEASE/" && echo "$5" ;;
esac
"""


def run(*command: object, folder: Path = ROOT, **variables: str) -> subprocess.CompletedProcess[str]:
    environment = os.environ | {"CHRONIK_IMAGE": "registry.example.test/Owner/Chronik"} | variables
    return subprocess.run(list(map(str, command)), cwd=folder, env=environment, capture_output=True, text=True)


def waits_for(name: str) -> set[str]:
    needs = JOBS[name].get("needs", [])
    direct = {needs} if isinstance(needs, str) else set(needs)
    return direct.union(*map(waits_for, direct))


def jobs_with_steps(job: dict[str, Any]) -> list[dict[str, Any]]:
    return list(WORKFLOWS[Path(job["uses"]).name]["jobs"].values()) if "uses" in job else [job]


class Workflows(unittest.TestCase):
    def test_x86_64_and_the_manual_wait_for_no_other_platform(self) -> None:
        self.assertEqual(waits_for("supported"), {"common", "amd64"})
        self.assertEqual(waits_for("pages"), {"common", "amd64", "supported", "site"})
        # One failure in a matrix would cancel its other jobs.
        self.assertEqual([one for job in JOBS.values() for one in jobs_with_steps(job) if "strategy" in one], [])

    def test_another_platform_is_added_if_it_has_passed(self) -> None:
        condition = JOBS["others"]["if"].replace("!cancelled()", "True").replace("&&", "and").replace("||", "or")
        # Without a function of the status, GitHub skips a job as soon as one that it needs has failed.
        for job in [JOBS["others"], *jobs_with_steps(JOBS["others"])]:
            self.assertIn("!cancelled()", job["if"])
        for supported, arm64, macos, runs in [
            ("success", "success", "failure", True),
            ("success", "cancelled", "success", True),
            ("success", "failure", "failure", False),
            ("failure", "success", "success", False),
        ]:
            results = {"supported": supported, "arm64": arm64, "macos": macos}
            self.assertEqual(eval(re.sub(r"needs\.(\w+)\.result", r"\1", condition), results), runs)
        for job in (JOBS["arm64"], JOBS["macos"]):
            steps = jobs_with_steps(job)[0]["steps"]
            self.assertIn("upload-artifact", steps[-1]["uses"])
            self.assertEqual([step for step in steps if "if" in step or "continue-on-error" in step], [])

    def test_a_rehearsal_runs_all_but_the_jobs_that_may_write(self) -> None:
        # YAML reads the key `on` as true.
        self.assertIn("workflow_dispatch", WORKFLOWS["release.yml"][True])
        for job in JOBS.values():
            for one in jobs_with_steps(job):
                permissions = one.get("permissions") or job.get("permissions", {})
                self.assertEqual(FOR_A_TAG in one.get("if", ""), "write" in permissions.values(), one)

    def test_the_image_that_is_pushed_is_the_one_that_the_files_name(self) -> None:
        self.assertEqual(WORKFLOWS["release.yml"]["env"], WORKFLOWS["release-publish.yml"]["env"])

    def test_each_action_is_pinned_to_a_version_for_node_24(self) -> None:
        text = "".join(file.read_text() for file in (ROOT / ".github/workflows").iterdir())
        actions = re.findall(r"uses: (?!\./)(.*)", text)
        self.assertTrue(actions)
        for action in actions:
            pin = re.fullmatch(r"actions/([\w-]+)@[0-9a-f]{40} # v(\d+)\.\d+\.\d+", action)
            self.assertTrue(pin and int(pin[2]) >= NODE_24[pin[1]], action)


class WithFolder(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def output(self, *command: object, folder: Path = ROOT, **variables: str) -> str:
        ended = run(*command, folder=folder, **variables)
        self.assertEqual(ended.returncode, 0, ended.stderr)
        return ended.stdout


class Scripts(WithFolder):
    def test_the_chart_the_compose_files_and_the_recipes_name_the_released_image(self) -> None:
        self.output(SCRIPTS / "common-files.sh", self.folder, f"v{VERSION}")
        with tarfile.open(self.folder / f"chronik-{VERSION}.tgz") as chart:
            self.assertEqual(yaml.safe_load(chart.extractfile("chronik/values.yaml"))["image"]["repository"], IMAGE)
        self.output("tar", "-xf", f"chronik-{VERSION}-compose.tar.gz", folder=self.folder)
        unpacked = self.folder / f"chronik-{VERSION}-compose"
        for file in ("compose.yaml", "dev/compose.yaml", "secure/compose.yaml", "secure/make-secrets.sh"):
            image = f"${{CHRONIK_IMAGE:-{IMAGE}}}:${{CHRONIK_TAG:-{VERSION}}}"
            self.assertIn(image, (unpacked / "deploy" / file).read_text())
        iceberg = (unpacked / "deploy/iceberg/compose.yaml").read_text()
        self.assertIn(f"${{CHRONIK_IMAGE:-{IMAGE}}}-iceberg:${{CHRONIK_TAG:-{VERSION}}}", iceberg)
        self.assertEqual((unpacked / "docs/testcontainers.md").read_text().count(f"{IMAGE}:{VERSION}"), 4)
        self.assertEqual(run("grep", "-rl", "chronik:local", unpacked).stdout, "")

    def test_the_released_manual_says_where_its_files_are(self) -> None:
        self.output("cp", "-r", "deploy", "docs", self.folder)
        place = {"GITHUB_SERVER_URL": "https://code.example.test", "GITHUB_REPOSITORY": "Owner/Chronik"}
        self.output(SCRIPTS / "stamp.sh", self.folder, **place)
        page = (self.folder / "docs/install.md").read_text()
        self.assertIn(f"<https://code.example.test/Owner/Chronik/releases/tag/v{VERSION}>", page)
        self.assertIn(f" {IMAGE}:{VERSION}\n", page)

    def test_a_wrong_tag_or_image_is_refused_before_anything_is_written(self) -> None:
        for tag, image, cause in [
            ("v0.0.1", IMAGE, "the tag v0.0.1 does not fit"),
            ("", "", "CHRONIK_IMAGE"),
            ("", f"{IMAGE}:1", "without a tag"),
            ("", f"{IMAGE}|&", f"{IMAGE}|&"),
        ]:
            ended = run(SCRIPTS / "common-files.sh", self.folder, tag, CHRONIK_IMAGE=image)
            self.assertEqual((ended.returncode, list(self.folder.iterdir())), (64, []))
            self.assertIn(cause, ended.stderr)

    def test_both_images_are_pushed_for_each_architecture(self) -> None:
        docker = self.folder / "docker"
        docker.write_text('#!/bin/sh\necho "$@"\n')
        docker.chmod(0o755)
        for architecture in ("amd64", "arm64"):
            (self.folder / f"chronik-{VERSION}-images-{architecture}.tar.gz").touch()
        calls = self.output(SCRIPTS / "push-image.sh", self.folder, PATH=f"{self.folder}:{os.environ['PATH']}")
        for suffix in ("", "-iceberg"):
            name = f"{IMAGE}{suffix}:{VERSION}"
            self.assertIn(f"arm64.tar.gz\ntag chronik{suffix}:{VERSION} {name}-arm64\n", calls)
            self.assertIn(f"create --amend {name} {name}-amd64 {name}-arm64\nmanifest push --purge {name}\n", calls)

    def test_a_later_platform_is_attached_without_touching_the_earlier_files(self) -> None:
        files, release, gh = self.folder / "files", self.folder / "release", self.folder / "gh"
        files.mkdir()
        gh.write_text(GH)
        gh.chmod(0o755)
        (check,) = re.findall(r"^sha256sum .*", (ROOT / "docs/install.md").read_text(), re.MULTILINE)
        for count, file, text in [(1, "chronik-amd64", "a"), (2, "chronik-arm64", "b"), (2, "chronik-amd64", "c")]:
            (files / file).write_text(text)
            path = f"{self.folder}:{os.environ['PATH']}"
            uploaded = self.output(SCRIPTS / "draft.sh", files, PATH=path, RELEASE=str(release))
            self.assertEqual(uploaded.split(), [file, "SHA256SUMS"])
            self.assertEqual(self.output(*check.split(), folder=release).count(": OK"), count)

        # A repeated run for one platform keeps the checksums of the other.
        (files / "chronik-arm64").unlink()
        self.output(SCRIPTS / "draft.sh", files, PATH=path, RELEASE=str(release), IS_DRAFT="false")
        self.assertEqual(self.output(*check.split(), folder=release).count(": OK"), 2)
        (files / "chronik-amd64").write_text("built again")
        for variables, cause in [
            ({"RELEASE": str(release), "IS_DRAFT": "false"}, "is published with another chronik-amd64"),
            ({"RELEASE": str(self.folder / "second"), "GH_ERROR": "HTTP 502"}, "HTTP 502"),
        ]:
            ended = run(SCRIPTS / "draft.sh", files, PATH=path, **variables)
            self.assertEqual((ended.returncode, ended.stdout), (64, ""))
            self.assertIn(cause, ended.stderr)

    def test_an_image_has_a_library_from_any_folder_beside_the_c_library(self) -> None:
        (self.folder / "extra.c").write_text("int extra(void) { return 0; }")
        (self.folder / "main.c").write_text("int extra(void); int main(void) { return extra(); }")
        self.output("cc", "-shared", "-o", "libextra.so", "extra.c", folder=self.folder)
        self.output("cc", "-o", "main", "main.c", "-L.", "-lextra", f"-Wl,-rpath,{self.folder}", folder=self.folder)
        # The whole script would need the program of a release.
        function = self.output("sed", "-n", "/^libraries() {/,/^}/p", "scripts/packages.sh")
        self.output("bash", "-euc", f"{function}libraries ./main image", folder=self.folder)
        (c_library,) = (self.folder / "image").rglob("libc.so.*")
        self.assertEqual(list((self.folder / "image").rglob("libextra.so")), [c_library.with_name("libextra.so")])

    def test_a_program_that_needs_a_newer_glibc_or_a_folder_of_this_machine_is_refused(self) -> None:
        def check(source: str, *flags: str) -> tuple[int, str]:
            (self.folder / "library.c").write_text(source)
            self.output("cc", "-c", "-fPIC", "library.c", folder=self.folder)
            # A compiler might add the folder of its own libraries.
            self.output("ld", "-shared", "-o", "library", "library.o", "-lc", *flags, folder=self.folder)
            ended = run(SCRIPTS.parent / "check-glibc.sh", self.folder / "library")
            return ended.returncode, ended.stderr.split(", but")[0].strip()

        of_2_28 = "int statx(void); int call(void) { return statx(); }"
        of_2_30 = "int gettid(void); int call(void) { return gettid(); }"
        self.assertEqual(check(of_2_28), (0, ""))
        self.assertEqual(check(of_2_30), (1, "library needs GLIBC_2.30"))
        self.assertEqual(check(of_2_28, "-rpath", "/build"), (1, "library looks for libraries in /build"))

    def test_a_measured_command_keeps_its_status_and_counts_its_childs_memory(self) -> None:
        # The child holds its memory until the test has seen that the measurement counts it.
        child = "import sys; held = b'x' * (200 << 20); print(flush=True); sys.stdin.read()"
        command = ["sh", "-c", '"$0" -c "$1"; true', sys.executable, child]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
            parent.stdout.readline()
            script = f"import measure; print(measure.resident_bytes({parent.pid}) >> 20)"
            self.assertIn(int(self.output(sys.executable, "-B", "-c", script, folder=SCRIPTS)), range(200, 250))
        summary = self.folder / "summary"
        ended = run(sys.executable, SCRIPTS / "measure.py", "sh", "-c", "exit 3", GITHUB_STEP_SUMMARY=str(summary))
        self.assertEqual(ended.returncode, 3)
        self.assertRegex(summary.read_text(), r"min on \d+ cores, memory .* GiB, disk .* GiB")


class Windows(WithFolder):
    def test_a_checkout_has_the_committed_bytes_and_all_that_compose_mounts(self) -> None:
        for name, crlf in [("windows", "true"), ("linux", "false")]:
            settings = ["-c", f"core.autocrlf={crlf}", "-c", "core.symlinks=false"]
            self.output("git", *settings, "checkout-index", "--all", f"--prefix={self.folder}/{name}/")
        self.assertEqual(run("diff", "--brief", "--recursive", "windows", "linux", folder=self.folder).stdout, "")
        links = re.findall(r"^120000 .*\t(.*)", self.output("git", "ls-files", "--stage"), re.MULTILINE)
        for file in ROOT.glob("deploy/**/compose.yaml"):
            sources = re.findall(r"- (\.[^:\s]*):/", file.read_text())
            self.assertTrue(sources, file)
            mounted = {os.path.relpath(file.parent / source, ROOT) for source in sources}
            self.assertEqual(mounted & set(links), set(), file)

    def test_no_committed_file_has_line_ends_that_git_would_convert(self) -> None:
        listed = self.output("git", "ls-files", "--eol")
        self.assertEqual(re.findall(r"^i/(?:crlf|mixed) .*attr/text.*", listed, re.MULTILINE), [])


if __name__ == "__main__":
    unittest.main()
