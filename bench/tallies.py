"""What the processes of a cluster have done, by measure and by detail, and the arithmetic on that."""

from collections import defaultdict
from collections.abc import Callable, Iterable
from enum import StrEnum
from typing import NamedTuple


class Measure(StrEnum):
    INSTRUCTIONS = "instructions"
    ALLOCATIONS = "allocations"
    SYSTEM_CALLS = "system calls"
    SWITCHES = "thread switches"
    # These appear only in a profile.
    INCLUSIVE = "instructions with callees"
    CALLS = "calls"
    PREEMPTIONS = "preemptions"


class Key(NamedTuple):
    process: str
    measure: Measure
    # A function, a chain of callers, or a thread and what it did.
    detail: str


type Tally = dict[Key, float]


def combined(terms: Iterable[tuple[float, Tally]], rename: Callable[[str], str] = str) -> Tally:
    """The sum of tallies, each times its factor. Processes that get the same name are added up."""
    result: Tally = defaultdict(float)
    for factor, tally in terms:
        for (process, measure, detail), count in tally.items():
            result[Key(rename(process), measure, detail)] += factor * count
    return result


def total(tally: Tally, measure: Measure, process: str | None = None) -> float:
    return sum(count for key, count in tally.items() if key.measure is measure and process in (None, key.process))


def details(tally: Tally, measure: Measure, process: str) -> dict[str, float]:
    return {key.detail: count for key, count in tally.items() if key.measure is measure and key.process == process}
