"""Builds the manual as a site with mdBook, and fails if a link within the site has no target.

Usage: build.py PROGRAM FOLDER

docs/README.md gives the table of contents. Files outside docs/ that a page links to go into the site's `project/`.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

import messages
import reference

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
DOCS = ROOT / "docs"
METRICS = ROOT / "deploy/monitoring/metrics.txt"
# The generated pages follow these entries of the index.
GENERATED = {
    "troubleshooting.md": ["- [Log messages](log-messages.md)"],
    "settings.md": ["- [All settings](all-settings.md)", "- [Commands](commands.md)"],
    "metrics.md": ["- [All metrics](all-metrics.md)"],
    "rest-roles.md": ["- [REST API](rest-api.md)"],
}


def place(path: Path) -> Path:
    """Where a file of the checkout is in the site."""
    if path == METRICS:
        return Path("all-metrics.md")
    inside = path.relative_to(DOCS) if path.is_relative_to(DOCS) else "project" / path.relative_to(ROOT)
    return inside.with_name("index.md") if inside.name == "README.md" else inside


def title(page: Path) -> str:
    return page.read_text().partition("\n")[0].lstrip("# ")


def copy_pages(source: Path) -> None:
    """Copies the index and all that it leads to, with links that fit their new places."""
    waiting, seen = [DOCS / "README.md"], {DOCS / "README.md"}
    while waiting:
        path = waiting.pop()

        def relink(link: re.Match[str], path: Path = path) -> str:
            target = (path.parent / link[1]).resolve()
            if not target.is_file():
                raise SystemExit(f"{path.relative_to(ROOT)}: the link {link[1]} does not lead to a file")
            if target not in seen:
                seen.add(target)
                waiting.append(target)
            return "](" + os.path.relpath(place(target), place(path).parent)

        copy = source / place(path)
        copy.parent.mkdir(parents=True, exist_ok=True)
        if path == METRICS:
            copy.write_text(reference.metrics_page(path.read_text()))
            continue
        if path.suffix != ".md":
            shutil.copyfile(path, copy)
            continue
        parts = path.read_text().split("```")
        parts[::2] = [re.sub(r"\]\(([^():#]+)(?=[#)])", relink, prose) for prose in parts[::2]]
        copy.write_text("```".join(parts))


def summary(source: Path) -> str:
    """mdBook renders only the pages that this lists. Those that the index lacks go below its last entry."""
    lines = ["[The Chronik manual](index.md)"]
    listed = {"index.md", "all-metrics.md", "all-settings.md", "commands.md", "log-messages.md", "rest-api.md"}
    for line in (source / "index.md").read_text().splitlines():
        if line.startswith("## "):
            lines += ["", line[1:], ""]
        elif entry := re.match(r"- \[.*?\]\((.*?)\)", line):
            listed.add(entry[1])
            lines += [entry[0], *GENERATED.get(entry[1], [])]
    for page in sorted(source.rglob("*.md")):
        if (name := page.relative_to(source).as_posix()) not in listed:
            lines.append(f"  - [{title(page)}]({name})")
    return "\n".join(lines) + "\n"


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.links: list[str] = []
        self.feed(path.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.ids.add(value)
            elif value and name in ("href", "src") and tag != "base":
                self.links.append(value)


def broken_links(site: Path) -> list[str]:
    """Checks the built pages, because mdBook's anchors can differ from those that the manual's tests expect."""
    pages = {path: Page(path) for path in site.rglob("*.html")}
    broken = []
    for path, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            has_anchor = not url.fragment or (target in pages and unquote(url.fragment) in pages[target].ids)
            if not (target.is_file() and has_anchor):
                broken.append(f"{path.relative_to(site)}: {link}")
    return broken


def main(program: Path, site: Path) -> None:
    with tempfile.TemporaryDirectory() as book:
        source = Path(book, "src")
        copy_pages(source)
        api = reference.fetch_openapi(program)
        (source / "openapi.json").write_text(json.dumps(api))
        (source / "rest-api.md").write_text(reference.rest_page(api))
        (source / "commands.md").write_text(reference.commands_page(program))
        (source / "all-settings.md").write_text(reference.settings_page(program))
        (source / "log-messages.md").write_text(messages.page(ROOT))
        (source / "SUMMARY.md").write_text(summary(source))
        for name in ("book.toml", "search.js"):
            shutil.copy(HERE / name, book)
        subprocess.run(["mdbook", "build", book, "--dest-dir", str(site)], check=True)
    if broken := broken_links(site):
        raise SystemExit("links without a target:\n  " + "\n  ".join(broken))
    print(site / "index.html")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        raise SystemExit(__doc__)
    main(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve())
