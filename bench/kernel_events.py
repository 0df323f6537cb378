"""Counts the system calls and thread switches of a cluster's threads, from the kernel's tracepoints. Needs root."""

import re
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path

from tallies import Key, Measure, Tally

EVENTS = "raw_syscalls:sys_enter,sched:sched_switch"
EVENT = re.compile(
    r" *(?P<thread>.*?) +(?P<pid>\d+) +(?P<time>[\d.]+): +(NR (?P<call>\d+)|.* prev_state=(?P<state>\S+))"
)


class KernelEvents:
    def __init__(self, folder: Path, names: Mapping[int, str]) -> None:
        """`names` has the services by their pids."""
        self.file, self.names = folder / "events.perf", names

    def count(self, work: Callable[[], None]) -> tuple[Tally, float]:
        """What the services have done during the work, and the seconds that it took."""
        began, ended = self.record(work)
        script = ["perf", "script", f"--input={self.file}", "--show-lost-events", "--fields=trace:comm,pid,time,trace"]
        tally: Tally = defaultdict(float)
        for line in subprocess.check_output(script, text=True).splitlines():
            if not (event := EVENT.match(line)):
                raise SystemExit(f"perf has lost events, or prints them in an unknown form: {line}")
            if began <= float(event["time"]) < ended:
                measure, what = classify(event["call"], event["state"])
                tally[Key(self.names[int(event["pid"])], measure, f"{event['thread']}: {what}")] += 1
        return tally, ended - began

    def record(self, work: Callable[[], None]) -> tuple[float, float]:
        """Returns the times at which the work began and ended."""
        flags = ["--quiet", "--no-buildid", "--no-bpf-event", "--synth=task", "--clockid=monotonic", "--mmap-pages=8M"]
        pids = ",".join(map(str, self.names))
        # perf records for as long as `cat` runs, so the first echo shows that it has begun.
        command = ["perf", "record", *flags, "--event", EVENTS, "--pid", pids, "--output", str(self.file), "cat"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as perf:
            print(file=perf.stdin, flush=True)
            if not (perf.stdout and perf.stdout.readline()):
                raise SystemExit(f"perf cannot record {EVENTS}")
            began = time.monotonic()
            work()
            return began, time.monotonic()


def classify(call: str | None, state: str | None) -> tuple[Measure, str]:
    if call:
        return Measure.SYSTEM_CALLS, system_call_names().get(call, call)
    if state in ("R", "R+"):
        return Measure.PREEMPTIONS, "is preempted"
    return Measure.SWITCHES, "waits for the disk" if state == "D" else "sleeps"


@cache
def system_call_names() -> dict[str, str]:
    """By their numbers, which differ between processors."""
    macros = subprocess.check_output(["cc", "-E", "-dM", "-"], input="#include <sys/syscall.h>", text=True)
    return {number: name for name, number in re.findall(r"#define __NR_(\w+) (\d+)", macros)}
