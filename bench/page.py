"""The report as one HTML page with plots, which needs no other file."""

from html import escape
from statistics import median

from report import LEGEND, Column, Table

STYLE = """
body { font: 15px/1.4 system-ui, sans-serif; max-width: 96rem; margin: 2rem auto; padding: 0 1rem; color: #1f2328 }
table { border-collapse: collapse; font-variant-numeric: tabular-nums }
th, td { padding: .2rem .5rem; border-bottom: 1px solid #d0d7de; text-align: right }
td, b { white-space: nowrap }
.plots { display: flex; flex-wrap: wrap; gap: 1.5rem; margin-top: 1rem }
figure { margin: 0 } figcaption { font-weight: 600 }
svg text { font-size: 11px; fill: #1f2328 } line { stroke: #1f2328 }
.chronik { fill: #0969da; color: #0969da } .kafka { fill: #bc8c4b; color: #bc8c4b }
"""
LABEL_WIDTH, BAR_WIDTH, VALUE_WIDTH, BAR_HEIGHT, GAP = 130, 185, 55, 12, 8


def html(method: list[str], tables: list[Table]) -> str:
    key = '<b class="chronik">■ Chronik</b> <b class="kafka">■ Apache Kafka</b>'
    return (
        f'<!doctype html><html lang="en"><meta charset="utf-8"><title>Chronik: benchmarks</title><style>{STYLE}</style>'
        f"<h1>Chronik and Apache Kafka</h1><ul>{''.join(tag('li', line) for line in method)}</ul>"
        f"<p>{LEGEND} In plots, a bar is the median and its line spans all rounds: {key}</p>"
        f"{''.join(section(table) for table in tables)}</html>\n"
    )


def tag(name: str, text: str) -> str:
    return f"<{name}>{escape(text.replace('`', ''))}</{name}>"


def section(table: Table) -> str:
    heading, *rows = table.grid()
    lines = ["".join(tag("th", cell) for cell in heading), *("".join(tag("td", cell) for cell in row) for row in rows)]
    plots = "".join(plot(table, column) for column in table.columns if column.is_plotted)
    return (
        f"{tag('h2', table.title)}{tag('p', ' '.join(table.notes))}"
        f'<table>{"".join(f"<tr>{line}</tr>" for line in lines)}</table><div class="plots">{plots}</div>'
    )


def plot(table: Table, column: Column) -> str:
    """A pair of bars for each scenario, from zero."""
    values = {scenario: table.values(scenario, column) for scenario in table.scenarios()}
    largest = max(max(rounds) for systems in values.values() for rounds in systems.values())
    unit = BAR_WIDTH / (largest or 1)
    shapes, y = [], GAP
    for scenario, systems in values.items():
        shapes.append(f'<text y="{y + BAR_HEIGHT + 3}">{escape(scenario)}</text>')
        for system, rounds in systems.items():
            low, high = (f"{LABEL_WIDTH + unit * end:.1f}" for end in (min(rounds), max(rounds)))
            width, middle = unit * median(rounds), y + BAR_HEIGHT / 2
            shapes += [
                f'<rect class="{system}" x="{LABEL_WIDTH}" y="{y}" width="{width:.1f}" height="{BAR_HEIGHT - 1}"/>',
                f'<line x1="{low}" x2="{high}" y1="{middle}" y2="{middle}"/>',
                f'<text x="{high}" dx="4" y="{middle + 3}">{column.format(median(rounds))}</text>',
            ]
            y += BAR_HEIGHT
        y += GAP
    size = f'width="{LABEL_WIDTH + BAR_WIDTH + VALUE_WIDTH}" height="{y}"'
    return f"<figure>{tag('figcaption', column.title)}<svg {size}>{''.join(shapes)}</svg></figure>"
