"""The site's index of log messages.

People paste a whole message into the search, while the manual quotes only its first words. So each message of the code
gets a heading here, with a link to its remedy. `tests/text/src/log_messages.rs` checks that the manual has them all.
"""

import re
from collections.abc import Iterator
from pathlib import Path

from reference import literal

# How each page quotes messages.
QUOTES = {"runbooks.md": r"Log:\s+(`.*?`)\.", "troubleshooting.md": r"\n- (`.*?`):"}


def logged(root: Path) -> set[str]:
    """The strings in statements that log at the levels WARN and ERROR."""
    found: set[str] = set()
    for folder in ("broker", "controller", "gateway", "crates"):
        for file in (root / folder).rglob("*.rs"):
            code = re.sub(r"\\\n\s*", "", file.read_text())
            for statement in re.findall(r'\b(?:warn|error)!\((?:[^";]|"[^"]*")*', code):
                found.update(statement.split('"')[1::2])
    return found


def explained(docs: Path) -> Iterator[tuple[str, str]]:
    """The first words of each message, and a link to the section that has them."""
    for page, quotes in QUOTES.items():
        for section in re.split(r"\n#+ ", (docs / page).read_text())[1:]:
            heading = section.partition("\n")[0]
            link = f"[{heading}]({page}#{heading.lower().replace(' ', '-')})"
            for quoted in re.findall(quotes, section, re.DOTALL):
                for start in quoted.split("`")[1::2]:
                    yield start, link


def page(root: Path) -> str:
    whole = logged(root)
    links = {}
    for start, link in explained(root / "docs"):
        for message in [message for message in whole if message.startswith(start)] or [start]:
            links[message] = link
    entries = "".join(f"\n## {literal(message)}\n\nSee {link}.\n" for message, link in sorted(links.items()))
    return "# Log messages\n\nThe warnings and errors of the services, each with a link to its remedy.\n" + entries
