"""Controls the relay of bench/load, which delays and caps connections on loopback."""

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple


class Link(NamedTuple):
    """The network between two processes. Their connections share the rate in each direction; 0 is no limit."""

    round_trip_ms: float = 0
    mb_per_second: float = 0


DIRECT = Link()


class Relay:
    def __init__(self, program: Path, targets: Mapping[int, int]) -> None:
        """Returns when each port is forwarded to its target port."""
        ports = ",".join(f"{port}:{target}" for port, target in targets.items())
        self.process = subprocess.Popen(
            [program, "relay", "-ports", ports], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.shape({})

    def shape(self, links: Mapping[int, Link]) -> None:
        """Sets the links by the id of the process that connects. All others are direct."""
        shapes = {pid: link._asdict() for pid, link in links.items() if link != DIRECT}
        print(json.dumps(shapes), file=self.process.stdin, flush=True)
        if not (self.process.stdout and self.process.stdout.readline()):
            raise SystemExit(f"the relay has ended with exit code {self.process.wait()}")

    def stop(self) -> None:
        self.process.communicate()
