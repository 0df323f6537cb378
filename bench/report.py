"""Tables of figures, rendered as Markdown. A figure is the median over the rounds."""

import sys
from dataclasses import dataclass, field
from statistics import median
from typing import NamedTuple

from driver import Run

LEGEND = "Each cell has Chronik's figure, Apache Kafka's, and the first divided by the second."


class Column(NamedTuple):
    title: str
    figure: str
    decimals: int = 0
    is_plotted: bool = False
    has_ratio: bool = True

    def format(self, value: float) -> str:
        return f"{value:,.{self.decimals}f}"


class Row(NamedTuple):
    scenario: str
    round_number: int
    system: str
    run: Run


@dataclass
class Table:
    title: str
    notes: list[str]
    columns: list[Column]
    rows: list[Row] = field(default_factory=list)

    def add(self, row: Row) -> None:
        if not row.run.is_sound:
            raise SystemExit(f"{row.system} has failed the check of {row.scenario}, so there is no report")
        self.rows.append(row)
        figures = ", ".join(f"{one.format(row.run.figures[one.figure])} {one.title}" for one in self.columns)
        print(f"round {row.round_number}: {row.system} {row.scenario}: {figures}", file=sys.stderr)

    def scenarios(self) -> list[str]:
        return list(dict.fromkeys(row.scenario for row in self.rows))

    def values(self, scenario: str, column: Column) -> dict[str, list[float]]:
        """The figure of each round, by system. Chronik is first."""
        found: dict[str, list[float]] = {}
        for row in sorted(self.rows, key=lambda row: row.system):
            if row.scenario == scenario:
                found.setdefault(row.system, []).append(row.run.figures[column.figure])
        return found

    def cell(self, scenario: str, column: Column) -> str:
        medians = [median(values) for values in self.values(scenario, column).values()]
        has_ratio = column.has_ratio and len(medians) == 2 and all(medians)
        ratio = f" = {medians[0] / medians[1]:.2f}x" if has_ratio else ""
        return " / ".join(column.format(value) for value in medians) + ratio

    def grid(self) -> list[list[str]]:
        """The heading and a line for each scenario."""
        lines = [[name, *(self.cell(name, column) for column in self.columns)] for name in self.scenarios()]
        return [["", *(column.title for column in self.columns)], *lines]


def markdown(method: list[str], tables: list[Table]) -> str:
    lines = [*(f"- {line}" for line in method), "", LEGEND]
    for table in tables:
        heading, *rows = table.grid()
        lines += ["", f"## {table.title}", "", *table.notes, ""]
        lines += ["| " + " | ".join(cells) + " |" for cells in (heading, ["---"] * len(heading), *rows)]
    return "\n".join(lines) + "\n"
