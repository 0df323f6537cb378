#!/usr/bin/env python3
"""Single rows of bench/counts/overload.py: `rows.py [peak=RATE] REMEDIES:FACTOR ...`, such as `a,b:10` or `-:5`."""

import os
import signal
import sys
import time
from contextlib import contextmanager

from ablate import driver, kill, metric, rounded
from counts import overload

COUNTERS = {
    "records": ("chronik_broker_produced_records_total", {}),
    "heartbeats": ("chronik_broker_raft_rpc_calls_total", {"kind": "heartbeat"}),
    "appends": ("chronik_broker_raft_appends_sent_total", {}),
}
chronik, committed_per_second = overload.chronik, overload.committed_per_second


@contextmanager
def killed_at_end(**options):
    with chronik(**options) as cluster:
        try:
            yield cluster
        finally:
            kill(cluster)


def with_costs(cluster, seconds, flags):
    def read():
        counts = {what: metric(cluster, "broker", name, **labels) for what, (name, labels) in COUNTERS.items()}
        return {**counts, "CPU ms": cluster.cpu_seconds() * 1e3}

    before = read()
    rate = committed_per_second(cluster, seconds, flags)
    used = {what: value - before[what] for what, value in read().items()}
    records = max(1, used.pop("records"))
    print("  per record:", ", ".join(f"{value / records:.2f} {what}" for what, value in used.items()), flush=True)
    return rate


overload.chronik, overload.committed_per_second = killed_at_end, with_costs
signal.signal(signal.SIGTERM, signal.default_int_handler)
driver.build()
kind, rows = overload.KINDS[1], sys.argv[1:]
os.environ["CHRONIK_TRY"] = ""
peak = float(rows.pop(0)[5:]) if rows and rows[0].startswith("peak=") else overload.run(kind, 1, 0)[0]
print(f"peak={peak:.0f}", flush=True)
for row in rows or ["a,b:10", "a:10", "b:10", "a:5", "b:5"]:
    os.environ["CHRONIK_TRY"], factor = row.split(":")
    print(row, flush=True)
    began = time.monotonic()
    try:
        committed, counts = overload.run(kind, int(factor), int(peak * int(factor)))
    except (Exception, SystemExit) as error:
        print(f"  FAILED: {error!r}", flush=True)
        continue
    cells = "; ".join(f"{count.what} {rounded(count.value)}" for count in counts)
    print(f"  {100 * committed / peak:.0f}% of the peak; {cells}  [{time.monotonic() - began:.0f} s]", flush=True)
