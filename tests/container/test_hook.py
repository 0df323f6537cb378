"""Runs the container of the chart's hook `apply` as it is rendered, beside a secured local cluster."""

import subprocess
import tempfile
from pathlib import Path

from chart import environment, mount, render
from engine import IMAGE, SMALL, WORK, WithImage, attempt, run, wait_for_health


class Hook(WithImage):
    def test_it_applies_its_file_once_and_never_deletes(self) -> None:
        cluster, data = self.start(f"{IMAGE} dev --secure {SMALL}"), WORK / "beside-the-hook"
        wait_for_health(cluster)
        run(f"docker cp {cluster}:/data/data {data}")
        secrets = {
            "chronik-controller-tls": {"ca.crt": (data / "certs/ca.crt").read_text()},
            "chronik-passwords": {"admin": (data / "admin.password").read_text()},
        }

        def hook(file: str) -> subprocess.CompletedProcess[str]:
            values = {"security": {"enabled": True}, "apply": {"file": file, "files": {"schemas/a.avsc": '"string"'}}}
            objects, root = render(values), Path(tempfile.mkdtemp(dir=WORK))
            spec = objects["Job/chronik-apply"]["spec"]["template"]["spec"]
            mount(spec, secrets | {"chronik-apply": objects["ConfigMap/chronik-apply"]["data"]}, root)
            [container] = spec["containers"]
            variables = environment(container) | {"CHRONIK_REST_URL": "https://127.0.0.1:8080"}
            flags = f"--rm --read-only --network container:{cluster} -v {root}/etc/chronik:/etc/chronik:ro"
            flags += "".join(f" -e {name}={value}" for name, value in variables.items())
            return attempt(f"docker run {flags} {IMAGE} {' '.join(container['args'])}")

        file = '[[schemas]]\nsubject = "a-value"\nfile = "schemas/a.avsc"\n[topics.a]\n'
        for text, code, said in [
            (file, 0, "made 2 changes"),
            (file + "delete = true\n", 1, "nothing was changed: there is no terminal"),
            (file + 'configs.retention.ms = "1h"\n', 1, "nothing was changed: there is no terminal"),
            (file, 0, "nothing to change"),
        ]:
            ended = hook(text)
            self.assertIn(said, ended.stdout + ended.stderr)
            self.assertEqual(ended.returncode, code)
