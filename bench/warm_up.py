"""Keeps cold JVMs out of the figures.

A JVM compiles only the code that a load runs, and compiles it again when a new load takes other branches. So no single
warm-up is enough for all loads: each one is repeated until the compilers have little left to do.
"""

import sys
from argparse import Namespace
from collections.abc import Callable
from itertools import count

from driver import Run
from report import Column

JIT = Column("JIT %", "compiler_percent")


def describe(args: Namespace) -> str:
    return (
        "JIT is the share of the JVMs' compilers in Kafka's CPU time; "
        f"a run with more than {args.max_jit:g}% is a warm-up and is repeated, up to {args.attempts} attempts"
    )


def until_warm(topic: str, run_on: Callable[[str], Run], args: Namespace) -> Run:
    """The first run with warm JVMs, or the last attempt. `run_on` gets the name for a new topic."""
    for attempt in count(1):
        run = run_on(f"{topic}-{attempt}")
        share = run.figures[JIT.figure]
        # A repetition must not hide a failed check.
        if share <= args.max_jit or not run.is_sound:
            break
        if attempt >= args.attempts:
            print(f"warning: {topic} is measured with {share:.0f}% JIT, after {attempt} attempts", file=sys.stderr)
            break
        print(f"{topic} is repeated because of {share:.0f}% JIT", file=sys.stderr)
    return run
