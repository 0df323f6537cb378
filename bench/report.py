"""The results of a comparison as Markdown, an SVG plot, and JSON with the figures of every round."""

import json
import textwrap
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from html import escape
from itertools import zip_longest
from math import log2
from pathlib import Path
from statistics import mean, median
from typing import Any, NamedTuple

from counting import Figures, rounded

JIT = "compiler_percent"
JIT_PERCENT_MAX = 10
ROUNDS_MIN = 2
COLUMNS_MAX = 120
# Which way is better.
MORE, LESS = 1, -1
# What the disk can do without a cluster, and the units of these figures.
FSYNC, DISK_RATE = "fsync_ms", "replica_mb_per_second"
LIMITS = {FSYNC: "ms", DISK_RATE: "MB/s"}
SHARES = {"Cores %": "cores_busy_percent", "Client %": "client_percent", "Disk %": "disk_busy_percent"}
CATCH_UP = ("catch_up_ms", "ms from the last ack until all replicas had everything")
WIDTH, TOP, LINE_HEIGHT, PARITY_X, DOUBLING_WIDTH = 820, 70, 22, 480, 75
# The plot's axis, in doublings.
LOWEST, HIGHEST = -3, 3
BETTER, WORSE, INK, GRID = "#0969da", "#d4760a", "#1f2328", "#d0d7de"


class Measure(NamedTuple):
    """A line of the table. Its ratio is the first side's figure divided by that of each other side."""

    title: str
    figure: str
    # MORE or LESS. The plot leaves out a line that has neither.
    better: int = 0
    # Another figure and its meaning, for a note below the table.
    detail: Sequence[str] = ()
    # The figures that a cell shows in place of that one with its range.
    shown: Sequence[str] = ()


def percentiles(what: str, prefix: str) -> Measure:
    return Measure(f"{what}, ms", f"{prefix}_p99_ms", LESS, shown=[f"{prefix}_p{at}_ms" for at in (50, 99, 999)])


@dataclass
class Result:
    """What a row has measured."""

    measures: list[Measure]
    # The figures of each round, by the name of the side.
    runs: dict[str, list[Figures]]
    # By the name of the pass.
    failures: dict[str, str]
    # So many of the first sides had their rounds in turns.
    paired_count: int
    is_trial: bool
    omission: str = ""

    def to_json(self) -> dict[str, object]:
        """A round has the figures of each side, which are empty if it has not run. A goal's two bounds are null."""
        return {
            "goals": [[one.title, one.figure, None, None, one.detail] for one in self.measures],
            "sides": list(self.runs),
            "rounds": list(zip_longest(*self.runs.values(), fillvalue={})),
            "failure": self.failure(),
            "omission": self.omission,
            "paired_count": self.paired_count,
            "is_trial": self.is_trial,
        }

    @classmethod
    def from_json(cls, saved: Mapping[str, Any], measures: list[Measure]) -> Result:
        rounds = saved["rounds"]
        return cls(
            measures,
            runs={side: [one[at] for one in rounds if one[at]] for at, side in enumerate(saved["sides"])},
            failures={"": saved["failure"]} if saved["failure"] else {},
            paired_count=saved["paired_count"],
            is_trial=saved["is_trial"],
            omission=saved["omission"],
        )

    def failure(self) -> str:
        return "; ".join(f"{side}: {why}" if side else why for side, why in self.failures.items())

    def values(self, figure: str) -> list[list[float]]:
        """For each side, the figure of every round that has it."""
        return [[run[figure] for run in runs if figure in run] for runs in self.runs.values()]

    def medians(self, figure: str) -> list[float]:
        return [median(values) for values in self.values(figure) if values]

    def jit_percent(self) -> float:
        """The compilers' share on the colder side, over all rounds."""
        return max((mean(values) for values in self.values(JIT) if values), default=0)

    def flaw(self, max_jit: float) -> str:
        """Why its figures must not be published."""
        if self.failures:
            return "failed"
        if self.jit_percent() > max_jit:
            return f"cold JVM, {self.jit_percent():.0f}% JIT"
        return f"a run of fewer than {ROUNDS_MIN} rounds" if self.is_trial else ""

    def machine_cells(self) -> list[str]:
        """The busy shares of the machine, and the limit of its disk."""
        shares = ["/".join(f"{share:.0f}" for share in self.medians(figure)) for figure in SHARES.values()]
        limits = (f"{brief(found)} {unit}" for figure, unit in LIMITS.items() if (found := self.medians(figure)))
        return [*shares, next(limits, "")]


class Line(NamedTuple):
    measure: Measure
    result: Result

    def ratios(self, other: int) -> list[float]:
        """The first side's ratio to the side at this index: in each round if they took turns, or else of the medians.

        A side without a result has none.
        """
        values = self.result.values(self.measure.figure)
        if other >= len(values) or not all(side and all(side) for side in (values[0], values[other])):
            return []
        is_paired = other < self.result.paired_count
        first, second = (side if is_paired else [median(side)] for side in (values[0], values[other]))
        return [a / b for a, b in zip(first, second, strict=True)]

    def cells(self, side_count: int, has_machine: bool) -> list[str]:
        """The machine's figures are those of the whole row, and stand in its first line."""
        sides = [spread(values) for values in self.result.values(self.measure.figure)]
        if self.measure.shown:
            by_side = zip(*map(self.result.values, self.measure.shown), strict=True)
            sides = [brief([median(values) for values in side if values]) for side in by_side]
        sides += [""] * (side_count - len(sides))
        cells = [self.measure.title, *sides, *(spread(self.ratios(other)) for other in range(1, side_count))]
        if has_machine:
            is_first = self.measure == self.result.measures[0]
            cells += [cell if is_first else "" for cell in self.result.machine_cells()]
        return cells

    def note(self) -> str:
        figure, meaning = self.measure.detail
        found = zip(self.result.runs, self.result.values(figure), strict=True)
        sides = ", ".join(f"{side} {rounded(median(values))}" for side, values in found if values)
        return sides and f"{self.measure.title.partition(':')[0]}: {sides} ({meaning})"


@dataclass
class Report:
    # The files have this path with a suffix.
    path: Path
    method: list[str]
    max_jit: float
    results: dict[str, Result] = field(default_factory=dict)

    def begin(self, merge: bool, measures_by_row: Mapping[str, list[Measure]]) -> None:
        """Takes over the earlier results if asked to. In any case, a copy of them is kept."""
        file = self.path.with_suffix(".json")
        if merge:
            if not file.exists():
                raise SystemExit(f"--merge needs earlier results in {file}")
            earlier = json.loads(file.read_text(encoding="utf-8"))
            if earlier.get("method") != self.method:
                raise SystemExit(f"{file} is of another set-up, so nothing can be merged: {earlier.get('method')}")
            for name, result in earlier["results"].items():
                self.results[name] = Result.from_json(result, measures_by_row[name])
        self.path.parent.mkdir(parents=True, exist_ok=True)
        if file.exists():
            self.path.with_suffix(".previous.json").write_bytes(file.read_bytes())

    def lines(self, published: bool) -> list[Line]:
        return [
            Line(measure, result)
            for result in self.results.values()
            for measure in result.measures
            if result.medians(measure.figure) and published != bool(result.flaw(self.max_jit))
        ]

    def grid(self, lines: list[Line], published: bool) -> str:
        sides = sides_of(lines)
        ratios = [f"{sides[0]}/{other}" for other in sides[1:]] if len(sides) > 2 else ["Ratio"]
        has_machine = any(any(line.result.machine_cells()) for line in lines)
        heading = ["Load", *sides, *ratios, *([*SHARES, "Disk's limit"] if has_machine else [])]
        flaws = ([] if published else [line.result.flaw(self.max_jit)] for line in lines)
        rows = [line.cells(len(sides), has_machine) + flaw for line, flaw in zip(lines, flaws, strict=True)]
        if not published:
            return table([*heading, "Flaw"], rows)
        # These lines are copied into the manual, so a long one loses the spaces around its cells.
        text = table(heading, rows).splitlines()
        return "\n".join(line if len(line) <= COLUMNS_MAX else line.replace(" | ", "|") for line in text)

    def markdown(self) -> str:
        blocks = [bullets(self.method)]
        if lines := self.lines(published=True):
            notes = [line.note() for line in lines if line.measure.detail]
            if jit := max(line.result.jit_percent() for line in lines):
                notes.append(
                    f"The JVMs' compilers took at most {jit:.1f}% of their CPU time in a row. "
                    "That is not checked for a start, a restart or a failover."
                )
            blocks += [self.grid(lines, True), bullets(legend(lines) + notes)]
        if lines := self.lines(published=False):
            notes = [line.note() for line in lines if line.measure.detail]
            blocks += ["## Not to be published", self.grid(lines, False), bullets(notes)]
        missing = []
        for name, result in self.results.items():
            if result.failures:
                missing.append(f"{name} failed: {result.failure()}")
            if result.omission:
                missing.append(f"{name} is left out: {result.omission}")
            absent = (one for one in result.measures if any(result.runs.values()) and not result.medians(one.figure))
            missing += [f'"{one.title}" is left out: it needs local processes' for one in absent]
        if missing:
            blocks += ["## Without a result", bullets(missing)]
        return "\n\n".join(block for block in blocks if block) + "\n"

    def svg(self) -> str:
        """The plot compares the first side with the last."""
        sides = sides_of(self.lines(True))
        last = len(sides) - 1
        lines = [line for line in self.lines(True) if line.ratios(last) and line.measure.better]
        bottom, title = (
            TOP + LINE_HEIGHT * len(lines),
            escape(f"{sides[0]} beside {sides[last]}: how many times better"),
        )
        shapes = [
            f'<title>{title}</title><rect width="100%" height="100%" fill="white"/>',
            f'<text x="12" y="24" font-size="15" font-weight="600">{title}</text>',
            '<text x="12" y="44">For times, the ratio is inverted. For latencies, it is that of the p99.</text>',
        ]
        for factor in (2.0**doublings for doublings in range(LOWEST, HIGHEST + 1)):
            x = position(factor, 1)
            shapes.append(f'<path d="M{x} {TOP - 12}V{bottom - 8}" stroke="{INK if factor == 1 else GRID}"/>')
            shapes.append(f'<text x="{x}" y="{bottom + 8}" text-anchor="middle">{factor:g}x</text>')
        shapes += [bar(line, last, TOP + LINE_HEIGHT * at) for at, line in enumerate(lines)]
        frame = f'viewBox="0 0 {WIDTH} {bottom + 20}" font-family="sans-serif" font-size="12"'
        return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {frame} fill="{INK}">', *shapes, "</svg>\n"])

    def save(self) -> None:
        """The figures go first. Each file is replaced whole, so a run that is killed leaves no half of one."""

        def write(suffix: str, text: str) -> None:
            new = self.path.with_suffix(".new")
            new.write_text(text, encoding="utf-8")
            new.replace(self.path.with_suffix(suffix))

        results = {name: result.to_json() for name, result in self.results.items()}
        write(".json", json.dumps({"method": self.method, "results": results}, indent=1))
        write(".md", self.markdown())
        write(".svg", self.svg())


def sides_of(lines: Sequence[Line]) -> list[str]:
    """The names of the columns, of which there are at least two."""
    sides = max((list(line.result.runs) for line in lines), key=len, default=[])
    return sides + [""] * (2 - len(sides))


def legend(lines: Sequence[Line]) -> list[str]:
    """How to read the cells of these lines."""
    notes = ["A figure with a range is the median of its rounds."]
    if any(line.measure.shown for line in lines):
        notes.append("Three latencies are p50/p99/p99.9, and their ratio is that of the p99.")
    if any(line.measure.figure == "cpu_us_each" for line in lines):
        notes.append("CPU µs are those of all servers, for each record, commit or transaction.")
    if any(any(line.result.machine_cells()) for line in lines):
        notes.append(
            "The last four columns have a figure for each side. They show how busy all cores were, the client's share "
            "of them, and how busy the disk was. The disk's limit is measured before the row: the time of an fsync, or "
            "the rate of each of three writers."
        )
    return notes


def spread(values: Sequence[float]) -> str:
    if not any(values):
        return "none" if values else ""
    middle, low, high = (rounded(value) if value else "0" for value in (median(values), min(values), max(values)))
    return f"{middle} ({low}–{high})" if len(values) > 1 else middle


def brief(values: Sequence[float]) -> str:
    return "/".join(f"{value:,.{0 if value >= 10 else 1 if value >= 1 else 2}f}" for value in values)


def table(heading: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(table_line(cells) for cells in (heading, ["---"] * len(heading), *rows))


def table_line(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"


def bullets(items: Iterable[str]) -> str:
    wrapper = textwrap.TextWrapper(COLUMNS_MAX, initial_indent="- ", subsequent_indent="  ")
    return "\n".join(wrapper.fill(item) for item in items if item)


def position(ratio: float, power: int) -> int:
    """A ratio beyond the axis ends just outside it."""
    doublings = power * log2(ratio)
    return round(PARITY_X + DOUBLING_WIDTH * min(max(doublings, LOWEST - 0.1), HIGHEST + 0.4))


def bar(line: Line, other: int, y: int) -> str:
    ratio, power = median(line.ratios(other)), line.measure.better
    ends = [position(one, power) for one in line.ratios(other)]
    colour = BETTER if ratio**power >= 1 else WORSE
    return (
        f'<text x="12" y="{y + 4}">{escape(line.measure.title)}</text>'
        f'<path d="M{PARITY_X} {y}H{position(ratio, power)}" stroke-width="14" stroke="{colour}"/>'
        f'<path d="M{min(ends)} {y}H{max(ends)}" stroke="{INK}"/>'
        f'<text x="{WIDTH - 12}" y="{y + 4}" text-anchor="end">{rounded(ratio**power)}x</text>'
    )
