"""Child processes, free ports, HTTP requests, and waiting for conditions."""

import json
import os
import random
import signal
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
CACHE = Path(os.environ.get("CHRONIK_TEST_CACHE", Path.home() / ".cache/chronik-tests"))
CHRONIK = Path(os.environ.get("CHRONIK_BIN_DIR", ROOT / "target/debug")) / "chronik"
CHRONIK_ICEBERG = Path(os.environ.get("CHRONIK_ICEBERG_BIN", ROOT / "target/debug/chronik-iceberg"))
# Long enough for a busy machine. A test that passes never waits that long.
DEADLINE_SECONDS = 120

_reservations: list[socket.socket] = []
_opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_port() -> int:
    """A port that stays reserved for this run, below the range that the kernel uses for outgoing connections."""
    for port in random.SystemRandom().sample(range(12_000, 20_000), 1000):
        reservation = socket.socket()
        try:
            # Without SO_REUSEADDR, this fails if another run has reserved the port.
            reservation.bind(("127.0.0.1", port))
        except OSError:
            reservation.close()
            continue
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        _reservations.append(reservation)
        return port
    raise AssertionError("no free port")


def wait_for[T](what: str, condition: Callable[[], T | None], seconds: float = DEADLINE_SECONDS) -> T:
    """Returns the first true value of `condition`. An OSError, such as a refused connection, counts as false."""
    deadline, pause = time.monotonic() + seconds, 0.02
    while True:
        try:
            if result := condition():
                return result
            last: object = result
        except OSError as error:
            last = error
        assert time.monotonic() < deadline, f"waited {seconds} s for {what}; the last result was {last!r}"
        time.sleep(pause)
        pause = min(pause * 1.3, 0.25)


def http(url: str, body: object = None, method: str | None = None) -> tuple[int, str]:
    """The status and the text of the response. A body is sent as JSON, by default with POST."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"content-type": "application/json"}, method=method)
    try:
        with _opener.open(request, timeout=DEADLINE_SECONDS) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def http_json(url: str, body: object = None, method: str | None = None) -> Any:  # noqa: ANN401
    status, text = http(url, body, method)
    assert status < 300, f"{url}: {status} {text}"
    return json.loads(text or "null")


def ending_with_tests(command: Sequence[object]) -> list[str]:
    """The kernel kills this command when the thread that has started it ends."""
    return ["setpriv", "--pdeathsig", "KILL", *map(str, command)]


class Process:
    """A program whose output is appended to a log. Start it from the main thread, because it ends with its thread."""

    def __init__(self, command: Sequence[object], log_file: Path, environment: Mapping[str, str] | None = None) -> None:
        log_file.parent.mkdir(parents=True, exist_ok=True)
        self.log_file = log_file
        with log_file.open("ab") as log:
            self._log_start = log.tell()
            self._child = subprocess.Popen(
                ending_with_tests(command),
                cwd=log_file.parent,
                env={**os.environ, **(environment or {})},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self.pid = self._child.pid

    def log(self) -> str:
        return self.log_file.read_bytes()[self._log_start :].decode(errors="replace")

    def is_running(self) -> bool:
        return self._child.poll() is None

    def wait_until[T](self, what: str, condition: Callable[[], T | None], seconds: float = DEADLINE_SECONDS) -> T:
        """As `wait_for`, but fails at once if the program ends."""

        def check() -> T | None:
            assert self.is_running(), f"ended with {self._child.returncode} before {what}:\n{self.log()[-4000:]}"
            return condition()

        return wait_for(what, check, seconds)

    def wait(self) -> int:
        """Returns the exit status."""
        return self._child.wait(DEADLINE_SECONDS)

    def stop(self, how: signal.Signals = signal.SIGKILL) -> int:
        self._child.send_signal(how)
        return self.wait()
