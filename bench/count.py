#!/usr/bin/env python3
"""Measures figures that hardly depend on the machine's speed, on real processes, and compares them with their goals.

Each module in bench/counts with a function `measure` is a subject. The exit code is 1 if one fails or misses a goal.
"""

import argparse
import importlib
import pkgutil
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterable
from pathlib import Path

import driver
from clusters import BIN, ROOT
from counting import Count, rounded


def subjects() -> dict[str, Callable[[], Iterable[Count]]]:
    names = (module.name for module in pkgutil.iter_modules([str(ROOT / "bench" / "counts")]))
    modules = {name: importlib.import_module(f"counts.{name}") for name in names}
    return {name: module.measure for name, module in modules.items() if hasattr(module, "measure")}


def main() -> None:
    known = subjects()
    parser = argparse.ArgumentParser(
        description=__doc__.split("\n")[0], epilog="CHRONIK_BIN_DIR names the folder of the program `chronik`."
    )
    parser.add_argument("subjects", nargs="*", help=f"default: {' '.join(known)}")
    parser.add_argument("--output", type=Path, default=ROOT / "target" / "bench", help="folder of counts.md")
    args = parser.parse_args()
    if unknown := [name for name in args.subjects if name not in known]:
        parser.error(f"no subject {unknown[0]}: choose from {', '.join(known)}")
    if not (BIN / "chronik").is_file():
        raise SystemExit(f"no program `chronik` in {BIN}: set CHRONIK_BIN_DIR")
    # So that the clusters are stopped, as after Ctrl-C.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    driver.build()
    args.output.mkdir(parents=True, exist_ok=True)
    all_met = True
    with (args.output / "counts.md").open("w", encoding="utf-8") as report:

        def add(*cells: str) -> None:
            for file in (sys.stdout, report):
                print("|", " | ".join(cells), "|", file=file, flush=True)

        add("Subject", "Count", "Result", "Goal")
        add(*["---"] * 4)
        for name in args.subjects or known:
            began = time.monotonic()
            try:
                for count in known[name]():
                    add(name, count.what, rounded(count.value), count.goal())
                    all_met &= count.is_met()
            except (Exception, SystemExit):
                traceback.print_exc()
                add(name, "the measurement has failed", "", "")
                all_met = False
            print(f"{name} took {time.monotonic() - began:.0f} s", file=sys.stderr)
    sys.exit(0 if all_met else 1)


if __name__ == "__main__":
    main()
