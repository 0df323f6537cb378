"""Writes the cost of one request by crate, by function and by thread, into a text file for each service."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path

from tallies import Measure, Tally, details

# A Rust function's name begins with the crate of its type, or else has that of its trait.
CRATE = re.compile(r"(\w+)::")
# Smaller counts, of either sign, are left out.
INSTRUCTIONS_MIN, EVENTS_MIN = 50, 0.02
NAME_LENGTH_MAX = 240


def write_profile(folder: Path, request: str, cost: Tally) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for service in {key.process for key in cost}:
        lines = sections({measure: details(cost, measure, service) for measure in Measure})
        (folder / f"{request}-{service}.txt").write_text("\n".join([f"# {request}: {service}", *lines, ""]))


def sections(counts: Mapping[Measure, Mapping[str, float]]) -> Iterator[str]:
    for measure in (Measure.SWITCHES, Measure.PREEMPTIONS, Measure.SYSTEM_CALLS):
        yield from listing(f"{measure} by thread", counts[measure], EVENTS_MIN)
    own, inclusive, calls = counts[Measure.INSTRUCTIONS], counts[Measure.INCLUSIVE], counts[Measure.CALLS]
    crates: dict[str, float] = defaultdict(float)
    for function, count in own.items():
        crates[crate_of(function)] += count
    yield from listing("instructions by crate", crates, INSTRUCTIONS_MIN)
    yield from listing("allocations by their callers", counts[Measure.ALLOCATIONS], EVENTS_MIN)
    for order, by in (("own instructions", own), (Measure.INCLUSIVE, inclusive)):
        yield f"\n## Functions by {order}\n\n{'own':>9} {'inclusive':>9} {'calls':>8}"
        for name in largest_first(by, INSTRUCTIONS_MIN):
            yield f"{own.get(name, 0):9.0f} {inclusive.get(name, 0):9.0f} {calls.get(name, 0):8.2f}  {shortened(name)}"


def listing(title: str, counts: Mapping[str, float], least: float) -> Iterator[str]:
    yield f"\n## {title.capitalize()}: {sum(counts.values()):.2f}\n"
    for name in largest_first(counts, least):
        yield f"{counts[name]:10.2f}  " + f"\n{'<-':>14} ".join(map(shortened, name.splitlines()))


def largest_first(counts: Mapping[str, float], least: float) -> list[str]:
    return sorted((name for name in counts if abs(counts[name]) >= least), key=lambda name: -counts[name])


def crate_of(function: str) -> str:
    if found := CRATE.search(function):
        return found[1]
    return "mimalloc" if function.startswith(("mi_", "_mi_")) else "other C code"


def shortened(name: str) -> str:
    return name if len(name) <= NAME_LENGTH_MAX else f"{name[:NAME_LENGTH_MAX]}..."
