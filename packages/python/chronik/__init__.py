"""Starts a Chronik cluster for a test. The cluster ends with this process, and leaves no files."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self

__all__ = ["PROGRAM", "ChronikError", "Cluster"]

PROGRAM = Path(__file__).parent / "bin" / "chronik"
# The shell may have the settings of another cluster, such as its bucket.
_SERVICE_SETTING = re.compile("CHRONIK_(BROKER|CONTROLLER|GATEWAY)_", re.IGNORECASE)


class ChronikError(Exception):
    """The cluster did not start, has ended, or refused a command."""


class Cluster:
    """A running cluster on free ports. Use it in a `with` statement, or call `stop`.

    `apply` is a file for `chronik apply`, `arguments` are further flags of `chronik dev`, and `environment` has the
    settings of the services, which are not inherited.
    """

    bootstrap_servers: str
    schema_registry_url: str
    console_url: str
    data_dir: Path

    def __init__(
        self,
        *,
        brokers: int = 1,
        apply: str | os.PathLike[str] | None = None,
        arguments: Sequence[str] = (),
        environment: Mapping[str, str] | None = None,
    ) -> None:
        if isinstance(arguments, str):
            raise TypeError(f"arguments is a list, such as {arguments.split()}")
        inherited = {name: value for name, value in os.environ.items() if not _SERVICE_SETTING.match(name)}
        flags = [f"--brokers={brokers}", *([] if apply is None else [f"--apply={os.fspath(apply)}"]), *arguments]
        self._lock = threading.Lock()
        # More than one if a signal has interrupted a call.
        self._pending_count = 0
        self._owner = os.getpid()
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 (`stop` closes it)
        # In a session of its own, the launcher can still clean up after the test's process group was killed.
        self._launcher = subprocess.Popen(
            self._command(flags),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            env={**inherited, **(environment or {})},
            start_new_session=True,
        )
        try:
            ready = self._wait_for("ready")
        except BaseException:
            self.stop()
            raise
        self.bootstrap_servers = ready["kafka"][0]
        self.schema_registry_url = ready["registry"]
        self.console_url = ready["console"]
        self.data_dir = Path(ready["data_dir"])

    def kill_broker(self, broker_id: int = 1) -> None:
        """Ends a broker as `kill -9` does. The ids begin at 1."""
        self._run(f"kill broker-{broker_id:d}")

    def restart_broker(self, broker_id: int = 1) -> None:
        """Starts a broker again with its data, and waits until it is in sync. A running one is killed first."""
        self._run(f"restart broker-{broker_id:d}")

    def stop(self) -> None:
        """Ends the cluster and removes its files. It may be called again, and does nothing in a forked process."""
        if os.getpid() != self._owner:
            return
        self._launcher.terminate()
        self._launcher.wait()
        for stream in (self._launcher.stdin, self._launcher.stdout, self._errors):
            with contextlib.suppress(BrokenPipeError):
                if stream:
                    stream.close()
        # A launcher that was killed could not remove them.
        if self._launcher.returncode < 0 and hasattr(self, "data_dir"):
            shutil.rmtree(self.data_dir, ignore_errors=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _command(self, flags: Sequence[str]) -> list[str]:
        return [os.fspath(PROGRAM), "dev", "--embedded", *flags]

    def _run(self, command: str) -> None:
        with self._lock:
            commands = self._launcher.stdin
            if not commands or commands.closed:
                raise ChronikError("the cluster is stopped")
            # If the launcher has ended, the next step says why.
            with contextlib.suppress(BrokenPipeError):
                commands.write(f"{command}\n".encode())
                commands.flush()
            self._pending_count += 1
            while self._pending_count:
                error = self._wait_for("done")["error"]
                self._pending_count -= 1
            if error:
                raise ChronikError(error)

    def _wait_for(self, name: str) -> dict[str, Any]:
        for line in self._launcher.stdout or ():
            event: dict[str, Any] = json.loads(line)
            if event["event"] == name:
                return event
        status = self._launcher.wait()
        self._errors.seek(0)
        raise ChronikError(
            f"the cluster has ended with status {status}\n{self._errors.read().decode(errors='replace')}"
        )
