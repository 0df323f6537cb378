"""Prints the licence notices of the crates that are linked into a program, with those of the code that they bundle.

Usage: notices.py [chronik | chronik-iceberg]

Fails if a crate has no licence text. A text that several crates share is printed once.
"""

import argparse
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TypedDict

ROOT = Path(__file__).resolve().parent.parent
NOTICE_NAME = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
NOT_LINKED = {"benches", "examples", "sqlcipher", "tests"}
REMARKS = {
    "libmimalloc-sys": "Bundles the C library mimalloc.",
    "libsqlite3-sys": "Bundles the C library SQLite, which is in the public domain.",
    "ring": "Bundles C and assembly code from BoringSSL.",
    "zstd-sys": "Bundles the C library Zstandard, which is used under its BSD licence, not the GPL.",
}

# Crates that are published without the licence file of their repository, and the crate that has it.
LICENCE_IN = {"alloc-stdlib": "alloc-no-stdlib"}


class Crate(TypedDict):
    name: str
    version: str
    license: str | None
    authors: list[str]
    repository: str | None
    manifest_path: str


def output(command: str) -> str:
    return subprocess.check_output(command.split(), cwd=ROOT, encoding="utf-8").strip()


def linked_crates(program: str) -> list[Crate]:
    # Unlike the metadata, the tree leaves out what only the features of tests bring in.
    tree = output(f"cargo tree --locked -p {program} --edges normal,no-proc-macro --prefix none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    host = output("rustc --print host-tuple")
    metadata = output(f"cargo metadata --locked --format-version 1 --filter-platform {host}")
    crates = json.loads(metadata)["packages"]
    return [crate for crate in crates if crate["source"] and (crate["name"], f"v{crate['version']}") in linked]


def licence_files(crate: Crate, standard_texts: Path) -> Iterator[tuple[str, Path]]:
    folder = Path(crate["manifest_path"]).parent
    named = (path for path in folder.rglob("*") if NOTICE_NAME.match(path.name) and path.suffix != ".rs")
    files = sorted(path.relative_to(folder) for path in named if path.is_file())
    yield from ((str(file), folder / file) for file in files if NOT_LINKED.isdisjoint(file.parts))
    if any(len(file.parts) == 1 for file in files):
        return
    for choice in sorted(re.split(" OR |/", crate["license"] or "")):
        if (text := standard_texts / f"{choice}.txt").is_file():
            yield f"{choice} (the crate has no licence file)", text
            return
    sys.exit(f"no licence text for {crate['name']} {crate['version']}: {crate['license']}")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("program", nargs="?", choices=["chronik", "chronik-iceberg"], default="chronik")
    program = parser.parse_args().program
    standard_texts = Path(output("rustc --print sysroot")) / "share/doc/rust/licenses"
    numbers: dict[str, int] = {}
    print(f"The program {program} contains the following software. The numbered texts follow the list.")
    print("The notices of Rust's standard library are in RUST-NOTICES.html.")
    crates = linked_crates(program)
    by_name = {crate["name"]: crate for crate in crates}
    for crate in crates:
        print(f"\n{crate['name']} {crate['version']}: {crate['license']}")
        for line in filter(None, [", ".join(crate["authors"]), crate["repository"], REMARKS.get(crate["name"])]):
            print(f"  {line}")
        owner = by_name[LICENCE_IN[crate["name"]]] if crate["name"] in LICENCE_IN else crate
        for name, file in licence_files(owner, standard_texts):
            text = file.read_text(encoding="utf-8", errors="replace").strip("\n")
            print(f"  {name}: text {numbers.setdefault(text, len(numbers) + 1)}")
    if program == "chronik":
        bundle = (ROOT / "console/dist/console.js").read_text(encoding="utf-8")
        text = bundle[bundle.index("/*!") + 3 : bundle.index("*/")].strip()
        print(f"\nThe libraries of the web console: text {numbers.setdefault(text, len(numbers) + 1)}")
    for text, number in numbers.items():
        print(f"\n======== Text {number} ========\n\n{text}")


if __name__ == "__main__":
    main()
