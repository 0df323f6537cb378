"""Where the programs are, how they are run, and the one place that waits."""

import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
CHART = ROOT / "deploy/helm/chronik"
CACHE = Path(os.environ.get("CHRONIK_TEST_CACHE") or Path.home() / ".cache/chronik-tests").resolve()
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve()
WORK = TARGET / "kubernetes"
PROGRAM = Path(os.environ.get("CHRONIK_BIN_DIR") or TARGET / "release").resolve() / "chronik"
# As `make iceberg` builds it.
ICEBERG_PROGRAM = TARGET / "debug/chronik-iceberg"
# The last release, and where run.py puts its chart and its image.
PREVIOUS_COMMIT = "d8ded916"
PREVIOUS = WORK / f"previous-{PREVIOUS_COMMIT}"
HELM = CACHE / "helm/bin/helm"


class CommandFailed(Exception):
    pass


def run(*command: object, stdin: str = "", env: dict[str, str] | None = None) -> str:
    words = [str(word) for word in command]
    environment = os.environ | (env or {})
    done = subprocess.run(words, input=stdin, env=environment, capture_output=True, text=True, timeout=600)
    if done.returncode != 0:
        raise CommandFailed(f"{' '.join(words)}: exit code {done.returncode}\n{done.stdout[-3000:]}{done.stderr}")
    return done.stdout


def refusal(action: Callable[[], object]) -> str:
    """The output of a command that must fail."""
    try:
        result = action()
    except CommandFailed as failure:
        return str(failure).partition("\n")[2]
    raise AssertionError(f"the command was not refused: {result}")


def wait_until(what: str, condition: Callable[[], object], seconds: float = 180) -> None:
    """A command that fails in the condition counts as "not yet"."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if last := condition():
                return
        except CommandFailed as failure:
            last = failure
        assert time.monotonic() < deadline, f"waited {seconds} s in vain until {what}: {last}"
        time.sleep(0.5)
