#!/usr/bin/env python3
"""Plants the faults of cluster_faults.py and blind_faults.py, and counts the seeds that find each.

Usage: plant-cluster-faults.py [WORD...]. With words, only the faults whose names contain one are searched for.

All faults go into one copy of the source, where a variable of the environment turns one on. So one build serves all.
"""

import json
import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from blind_faults import BLIND_FAULTS
from cluster_faults import FAULTS, Fault

ROOT = Path(__file__).resolve().parent.parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
COPY = TARGET / "planted-faults"
SWITCH = "CHRONIK_PLANTED_FAULT"
SEEDS_MAX = 3000


def planted_source() -> dict[str, bytes]:
    """The files of the project, with all faults in them."""
    listed = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard", "-z"], cwd=ROOT, encoding="utf-8")
    files = {name: (ROOT / name).read_bytes() for name in listed.split("\0") if (ROOT / name).is_file()}
    for fault in FAULTS + BLIND_FAULTS:
        is_on = f'std::env::var("{SWITCH}").is_ok_and(|name| name == "{fault.name}")'
        for file, correct, faulty in fault.edits:
            source = files[file].decode()
            if (count := source.count(correct)) != 1:
                sys.exit(f"cannot plant '{fault.name}': {file} has `{correct}` {count} times instead of once")
            files[file] = source.replace(correct, faulty.replace("PLANTED", is_on).replace("CORRECT", correct)).encode()
    return files


def build() -> str:
    """Builds the simulation from the copy, and returns the program's path."""
    for name, content in planted_source().items():
        path = COPY / name
        # Cargo compiles a file again if it was written.
        if not path.exists() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
    command = ["cargo", "test", "--release", "--locked", "--no-run", "--message-format=json-render-diagnostics"]
    selection = ["-p", "chronik-broker", "--test", "simulation"]
    # Cargo keeps the crates of each wrapper apart, so the copy replaces nothing that was built from the real source.
    environment = os.environ | {"CARGO_TARGET_DIR": str(TARGET), "RUSTC_WORKSPACE_WRAPPER": "/usr/bin/env"}
    messages = subprocess.check_output(command + selection, cwd=COPY, env=environment, encoding="utf-8").splitlines()
    programs: list[str | None] = [json.loads(message).get("executable") for message in messages]
    return next(program for program in programs if program)


def search(program: str, fault: Fault) -> str | None:
    """Says how many seeds it took to show the fault, and with which error."""

    def error_of(seed: int, planted: str = fault.name) -> str:
        environment = os.environ | {SWITCH: planted, "CHRONIK_SIMULATION_SEED": str(seed)}
        command = [program, "--exact", "one_seed_keeps_every_promise", "--nocapture"]
        run = subprocess.run(command, env=environment, capture_output=True, encoding="utf-8", check=False)
        error = re.search(r"^FAILED seed \d+: (.*)", run.stderr, re.MULTILINE)
        return error[1] if error else ""

    with ThreadPoolExecutor(os.cpu_count()) as pool:
        for seed, error in enumerate(pool.map(error_of, range(SEEDS_MAX))):
            # The same seed has to pass without the fault.
            if re.search(fault.symptom, error) and not error_of(seed, planted=""):
                pool.shutdown(cancel_futures=True)
                return f"found with {seed + 1} seeds: {error[:100]}"
    return None


def main() -> None:
    words = sys.argv[1:] or [""]
    faults = [fault for fault in FAULTS + BLIND_FAULTS if any(word in fault.name for word in words)]
    program = build()
    missed = 0
    for fault in faults:
        found = search(program, fault)
        print(f"{fault.name}: {found or f'NOT FOUND with {SEEDS_MAX} seeds'}", flush=True)
        missed += found is None
    print(f"{len(faults) - missed} found, {missed} missed")
    sys.exit(1 if missed or not faults else 0)


if __name__ == "__main__":
    main()
