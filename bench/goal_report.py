"""The results of bench/goals.py as a Markdown table, an SVG plot, and JSON with the figures of every run."""

import json
from dataclasses import asdict, dataclass, field
from html import escape
from math import log2
from pathlib import Path
from statistics import median
from typing import NamedTuple

from counting import Count, Figures, rounded
from goal_rows import ROWS, Goal

JIT_PERCENT_MAX = 10
KAFKA = "Kafka"
DETAILS = {"read_factor": "disk bytes per byte", "other_mb_per_second": "MB/s of the other load"}
WIDTH, TOP, LINE_HEIGHT, PARITY_X, DOUBLING_WIDTH = 900, 70, 22, 570, 75
# The plot's axis, in doublings.
LOWEST, HIGHEST = -3, 3
MET, MISSED, INK, GRID = "#0969da", "#d4760a", "#1f2328", "#d0d7de"

# The figures of each side, in the order of `Report.sides`.
Round = list[Figures]


def jit_percent(figures: Figures) -> float:
    return figures.get("compiler_percent", 0)


class Line(NamedTuple):
    goal: Goal
    rounds: list[Round]

    def medians(self, figure: str) -> list[float]:
        return [median(run[figure] for run in side) for side in zip(*self.rounds, strict=True)]

    def ratios(self) -> list[float]:
        return [first[self.goal.figure] / second[self.goal.figure] for first, second in self.rounds]

    def has_ratio(self) -> bool:
        return len(self.rounds[0]) == 2 and all(run[self.goal.figure] for one in self.rounds for run in one)

    def result(self) -> Count:
        figures = self.medians(self.goal.figure)
        value = figures[0] / figures[1] if self.has_ratio() else figures[0]
        return Count(self.goal.title, value, self.goal.at_most, self.goal.at_least)

    def cells(self) -> list[str]:
        figures = [*map(rounded, self.medians(self.goal.figure)), ""][:2]
        if not self.has_ratio():
            return [self.goal.title, *figures, "", str(len(self.rounds)), "", self.result().goal()]
        ratios, jit = self.ratios(), median(jit_percent(one[1]) for one in self.rounds)
        rounds = f"{len(ratios)}: {min(ratios):.2f} to {max(ratios):.2f}" if len(ratios) > 1 else "1"
        result = self.result()
        return [self.goal.title, *figures, f"{result.value:.2f}x", rounds, f"{jit:.0f}%", result.goal("x")]


@dataclass
class Report:
    method: list[str]
    sides: list[str]
    rounds: dict[str, list[Round]] = field(default_factory=dict)
    failures: dict[str, str] = field(default_factory=dict)
    halved: list[str] = field(default_factory=list)

    def lines(self) -> list[Line]:
        """If no round of a row had warm JVMs, the later half counts."""
        lines = []
        for name, rounds in self.rounds.items():
            if rounds and name not in self.failures:
                warm = [one for one in rounds if jit_percent(one[-1]) <= JIT_PERCENT_MAX]
                lines += [Line(goal, warm or rounds[len(rounds) // 2 :]) for goal in ROWS[name].goals]
        return sorted(lines, key=lambda line: line.goal.title.replace(":", " ").lower())

    def markdown(self) -> str:
        heading = ["Load", *self.sides, "Ratio", "Rounds", *(["JIT", "Goal"] if KAFKA in self.sides else [])]
        grid = [heading, ["---"] * len(heading), *(line.cells()[: len(heading)] for line in self.lines())]
        notes = [
            f"- {line.goal.title.partition(':')[0]}, {what}: {' and '.join(map(rounded, line.medians(figure)))}"
            for line in self.lines()
            for figure, what in DETAILS.items()
            if figure in line.rounds[0][0]
        ]
        notes += [f"- {name} has no result: {reason}" for name, reason in self.failures.items()]
        if self.halved:
            notes.append(f"- halved, to end in time: {', '.join(self.halved)}")
        blocks = [[f"- {fact}" for fact in self.method], [f"| {' | '.join(cells)} |" for cells in grid], notes]
        return "\n\n".join("\n".join(block) for block in blocks if block) + "\n"

    def svg(self) -> str:
        lines = [line for line in self.lines() if line.has_ratio()]
        bottom, title = TOP + LINE_HEIGHT * len(lines), "Chronik beside Apache Kafka: how many times better"
        shapes = [
            f'<title>{title}</title><rect width="100%" height="100%" fill="white"/>',
            f'<text x="12" y="24" font-size="15" font-weight="600">{title}</text>',
            f'<text x="12" y="44"><tspan fill="{MET}">■ goal met</tspan><tspan dx="14" fill="{MISSED}">■ goal missed'
            '</tspan><tspan dx="14">◇ goal</tspan><tspan dx="14">A line spans the rounds. '
            "For times, the factor is Kafka's divided by Chronik's.</tspan></text>",
        ]
        for factor in (2.0**doublings for doublings in range(LOWEST, HIGHEST + 1)):
            x = position(factor)
            shapes.append(f'<path d="M{x} {TOP - 12}V{bottom - 8}" stroke="{INK if factor == 1 else GRID}"/>')
            shapes.append(f'<text x="{x}" y="{bottom + 8}" text-anchor="middle">{factor:g}x</text>')
        shapes += [bar(line, TOP + LINE_HEIGHT * at) for at, line in enumerate(lines)]
        frame = f'viewBox="0 0 {WIDTH} {bottom + 20}" font-family="sans-serif" font-size="12"'
        return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {frame} fill="{INK}">', *shapes, "</svg>\n"])

    def save(self, folder: Path) -> None:
        name = "goals" if KAFKA in self.sides else "against"
        (folder / f"{name}.json").write_text(json.dumps(asdict(self), indent=1), encoding="utf-8")
        (folder / f"{name}.md").write_text(self.markdown(), encoding="utf-8")
        if KAFKA in self.sides:
            (folder / f"{name}.svg").write_text(self.svg(), encoding="utf-8")


def position(factor: float) -> int:
    """A factor beyond the axis ends just outside it."""
    return round(PARITY_X + DOUBLING_WIDTH * min(max(log2(factor), LOWEST - 0.1), HIGHEST + 0.4))


def bar(line: Line, y: int) -> str:
    count = line.result()
    power = 1 if count.at_most is None else -1
    end, goal = position(count.value**power), position((count.at_most or count.at_least or 1) ** power)
    spread = [position(ratio**power) for ratio in line.ratios()]
    return (
        f'<text x="12" y="{y + 4}">{escape(count.what)}</text>'
        f'<path d="M{PARITY_X} {y}H{end}" stroke-width="14" stroke="{MET if count.is_met() else MISSED}"/>'
        f'<path d="M{min(spread)} {y}H{max(spread)}" stroke="{INK}"/>'
        f'<path d="M{goal} {y - 5}l5 5l-5 5l-5 -5z" fill="white" stroke="{INK}"/>'
        f'<text x="{WIDTH - 12}" y="{y + 4}" text-anchor="end">{rounded(count.value**power)}x</text>'
    )
