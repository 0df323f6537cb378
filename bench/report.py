"""The results of a comparison as Markdown, an SVG plot, and JSON with the figures of every round."""

import json
import textwrap
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, field
from html import escape
from math import log2
from pathlib import Path
from statistics import mean, median
from typing import NamedTuple

from counting import Count, Figures, rounded

JIT = "compiler_percent"
JIT_PERCENT_MAX = 10
ROUNDS_MIN = 3
COLUMNS_MAX = 120
WIDTH, TOP, LINE_HEIGHT, PARITY_X, DOUBLING_WIDTH = 820, 70, 22, 480, 75
# The plot's axis, in doublings.
LOWEST, HIGHEST = -3, 3
MET, MISSED, INK, GRID = "#0969da", "#d4760a", "#1f2328", "#d0d7de"


class Goal(NamedTuple):
    """A line of the table. Its bounds are for the first side's figure divided by the second's, or for a lone figure."""

    title: str
    figure: str
    at_most: float | None = None
    at_least: float | None = None
    # Another figure and its meaning, for a note below the table.
    detail: Sequence[str] = ()


@dataclass
class Result:
    """What a row has measured. Each round has the figures of all sides."""

    goals: list[Goal]
    sides: list[str] = field(default_factory=list)
    rounds: list[list[Figures]] = field(default_factory=list)
    failure: str = ""
    omission: str = ""

    def jit_percent(self) -> float:
        """The compilers' share on the colder side, over all rounds."""
        return max((mean(run.get(JIT, 0) for run in side) for side in zip(*self.rounds, strict=True)), default=0)

    def flaw(self, max_jit: float) -> str:
        """Why its figures must not be published."""
        if self.failure:
            return "failed"
        if self.jit_percent() > max_jit:
            return f"cold JVM, {self.jit_percent():.0f}% JIT"
        return f"fewer than {ROUNDS_MIN} rounds" if len(self.rounds) < ROUNDS_MIN else ""


class Line(NamedTuple):
    goal: Goal
    result: Result

    def values(self, figure: str) -> list[list[float]]:
        return [[run[figure] for run in side] for side in zip(*self.result.rounds, strict=True)]

    def ratios(self) -> list[float]:
        """The ratio of each round. There is none if a side is alone, or if a divisor is 0."""
        values = self.values(self.goal.figure)
        return [a / b for a, b in zip(*values, strict=True)] if len(values) == 2 and all(values[1]) else []

    def outcome(self) -> Count:
        first, *others = map(median, self.values(self.goal.figure))
        if ratios := self.ratios():
            first = median(ratios)
        elif others and first:
            first = first / others[0] if others[0] else float("inf")
        return Count(self.goal.title, first, self.goal.at_most, self.goal.at_least)

    def cells(self, has_goals: bool) -> list[str]:
        sides = [spread(values) for values in self.values(self.goal.figure)]
        ratio = spread(self.ratios()) if self.ratios() else "none" if len(sides) == 2 else ""
        goal = self.outcome().goal("x" if len(sides) == 2 else "").replace("at least", "≥").replace("at most", "≤")
        return [self.goal.title, *[*sides, ""][:2], ratio, *([goal] if has_goals else [])]

    def note(self) -> str:
        figure, meaning = self.goal.detail
        medians = (rounded(median(values)) for values in self.values(figure))
        sides = ", ".join(f"{side} {value}" for side, value in zip(self.result.sides, medians, strict=True))
        return f"{self.goal.title.partition(':')[0]}: {sides} ({meaning})"


@dataclass
class Report:
    # The files have this path with a suffix.
    path: Path
    method: list[str]
    has_goals: bool
    max_jit: float
    results: dict[str, Result] = field(default_factory=dict)

    def begin(self, merge: bool) -> None:
        """Takes over the earlier results if asked to. In any case, a copy of them is kept."""
        file = self.path.with_suffix(".json")
        if merge:
            if not file.exists():
                raise SystemExit(f"--merge needs earlier results in {file}")
            earlier = json.loads(file.read_text(encoding="utf-8"))
            if earlier.get("method") != self.method:
                raise SystemExit(f"{file} is of another set-up, so nothing can be merged: {earlier.get('method')}")
            for name, result in earlier["results"].items():
                self.results[name] = Result(**{**result, "goals": [Goal(*goal) for goal in result["goals"]]})
        self.path.parent.mkdir(parents=True, exist_ok=True)
        if file.exists():
            self.path.with_suffix(".previous.json").write_bytes(file.read_bytes())

    def lines(self, published: bool) -> list[Line]:
        return [
            Line(goal, result)
            for result in self.results.values()
            for goal in result.goals
            if result.rounds and goal.figure in result.rounds[0][0] and published != bool(result.flaw(self.max_jit))
        ]

    def grid(self, lines: list[Line], published: bool) -> str:
        sides = max((line.result.sides for line in lines), key=len)
        heading = ["Load", *[*sides, ""][:2], "Ratio", *(["Goal"] if self.has_goals else [])]
        rows = [line.cells(self.has_goals) + ([] if published else [line.result.flaw(self.max_jit)]) for line in lines]
        return table(heading if published else [*heading, "Flaw"], rows)

    def markdown(self) -> str:
        blocks = [bullets(self.method)]
        if lines := self.lines(published=True):
            rounds = " or ".join(map(str, sorted({len(line.result.rounds) for line in lines})))
            notes = [f"Each cell has the median and the range of {rounds} rounds. Ratios are taken within a round."]
            if jit := max(line.result.jit_percent() for line in lines):
                notes.append(f"In no row did the JVMs' compilers take more than {jit:.1f}% of their CPU time.")
            blocks += [self.grid(lines, True), bullets(notes + [line.note() for line in lines if line.goal.detail])]
        if lines := self.lines(published=False):
            notes = [line.note() for line in lines if line.goal.detail]
            blocks += ["## Not to be published", self.grid(lines, False), bullets(notes)]
        missing = []
        for name, result in self.results.items():
            if result.failure or result.omission:
                what = "failed" if result.failure else "is left out"
                missing.append(f"{name} {what}: {result.failure or result.omission}")
            absent = (goal for goal in result.goals if result.rounds and goal.figure not in result.rounds[0][0])
            missing += [f'"{goal.title}" is left out: it needs local processes' for goal in absent]
        if missing:
            blocks += ["## Without a result", bullets(missing)]
        return "\n\n".join(block for block in blocks if block) + "\n"

    def svg(self) -> str:
        """Only a bound says whether more is better, so lines without one are left out."""
        lines = [line for line in self.lines(True) if line.ratios() and (line.goal.at_most or line.goal.at_least)]
        sides = lines[0].result.sides if lines else ["", ""]
        bottom, title = TOP + LINE_HEIGHT * len(lines), escape(f"{sides[0]} beside {sides[1]}: how many times better")
        legend = "A line spans the rounds. For times, the ratio is inverted."
        if self.has_goals:
            legend = (
                f'<tspan fill="{MET}">■ goal met</tspan><tspan dx="14" fill="{MISSED}">■ goal missed</tspan>'
                f'<tspan dx="14">◇ goal</tspan><tspan dx="14">{legend}</tspan>'
            )
        shapes = [
            f'<title>{title}</title><rect width="100%" height="100%" fill="white"/>',
            f'<text x="12" y="24" font-size="15" font-weight="600">{title}</text>',
            f'<text x="12" y="44">{legend}</text>',
        ]
        for factor in (2.0**doublings for doublings in range(LOWEST, HIGHEST + 1)):
            x = position(factor, 1)
            shapes.append(f'<path d="M{x} {TOP - 12}V{bottom - 8}" stroke="{INK if factor == 1 else GRID}"/>')
            shapes.append(f'<text x="{x}" y="{bottom + 8}" text-anchor="middle">{factor:g}x</text>')
        shapes += [bar(line, TOP + LINE_HEIGHT * at, self.has_goals) for at, line in enumerate(lines)]
        frame = f'viewBox="0 0 {WIDTH} {bottom + 20}" font-family="sans-serif" font-size="12"'
        return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {frame} fill="{INK}">', *shapes, "</svg>\n"])

    def save(self) -> None:
        """The figures go first. Each file is replaced whole, so a run that is killed leaves no half of one."""

        def write(suffix: str, text: str) -> None:
            new = self.path.with_suffix(".new")
            new.write_text(text, encoding="utf-8")
            new.replace(self.path.with_suffix(suffix))

        results = {name: asdict(result) for name, result in self.results.items()}
        write(".json", json.dumps({"method": self.method, "results": results}, indent=1))
        write(".md", self.markdown())
        write(".svg", self.svg())


def spread(values: Sequence[float]) -> str:
    middle, low, high = (rounded(value) if value else "0" for value in (median(values), min(values), max(values)))
    return f"{middle} ({low}–{high})" if len(values) > 1 else middle


def table(heading: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(table_line(cells) for cells in (heading, ["---"] * len(heading), *rows))


def table_line(cells: Sequence[str]) -> str:
    return f"| {' | '.join(cells)} |"


def bullets(items: Iterable[str]) -> str:
    return "\n".join(textwrap.fill(item, COLUMNS_MAX, initial_indent="- ", subsequent_indent="  ") for item in items)


def position(ratio: float, power: int) -> int:
    """A ratio beyond the axis ends just outside it."""
    doublings = power * log2(max(ratio, 1e-9))
    return round(PARITY_X + DOUBLING_WIDTH * min(max(doublings, LOWEST - 0.1), HIGHEST + 0.4))


def bar(line: Line, y: int, has_goal: bool) -> str:
    count = line.outcome()
    power = 1 if count.at_most is None else -1
    end, goal = position(count.value, power), position(count.at_most or count.at_least or 1, power)
    ends = [position(ratio, power) for ratio in line.ratios()]
    colour = MISSED if has_goal and not count.is_met() else MET
    return (
        f'<text x="12" y="{y + 4}">{escape(count.what)}</text>'
        f'<path d="M{PARITY_X} {y}H{end}" stroke-width="14" stroke="{colour}"/>'
        f'<path d="M{min(ends)} {y}H{max(ends)}" stroke="{INK}"/>'
        + (f'<path d="M{goal} {y - 5}l5 5l-5 5l-5 -5z" fill="white" stroke="{INK}"/>' if has_goal else "")
        + f'<text x="{WIDTH - 12}" y="{y + 4}" text-anchor="end">{rounded(count.value and count.value**power)}x</text>'
    )
