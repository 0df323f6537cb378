"""The memory of the local cluster when it is idle, with the console, security and the schema registry."""

import time
from collections.abc import Iterator

from clusters import running
from counting import Count
from rows import COMPLETE
from trials import IDLE_SECONDS


def measure() -> Iterator[Count]:
    with running("chronik", COMPLETE) as cluster:
        time.sleep(IDLE_SECONDS)
        yield Count("MiB of all processes", cluster.memory_mib(), at_most=100)
