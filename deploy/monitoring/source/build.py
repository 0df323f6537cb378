"""Writes the Grafana dashboards as JSON. `make dashboards` runs it."""

import argparse
import sys
from pathlib import Path

import cluster
import mirrors
import raft
import security
import tier
import topics
from grafana_foundation_sdk.cog.encoder import JSONEncoder


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if the folder is out of date")
    arguments = parser.parse_args()
    folder: Path = arguments.folder

    encoder = JSONEncoder(indent=2, sort_keys=True)
    boards = [page.DASHBOARD for page in (cluster, raft, topics, tier, mirrors, security)]
    wanted = {f"{board.uid}.json": encoder.encode(board) + "\n" for board in boards}
    if not arguments.check:
        folder.mkdir(parents=True, exist_ok=True)
        for name, text in wanted.items():
            (folder / name).write_text(text, encoding="utf-8")

    found = {path.name: path.read_text(encoding="utf-8") for path in folder.glob("*.json")}
    problems = [f"{name} is out of date: run make dashboards" for name in wanted if found.get(name) != wanted[name]]
    problems += [f"{name} has no source: delete it" for name in found if name not in wanted]
    if problems:
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    main()
