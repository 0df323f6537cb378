"""Where the cores' time goes under the loads that miss a goal: prints the table of docs/benchmarks.md.

Needs `perf` and the permission to sample all cores. Usage:

    CHRONIK_BIN_DIR=$(scripts/build.sh) python3 bench/profiler.py
"""

import re
import shutil
import signal
import subprocess
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import driver
import records
from clusters import Cluster, Setup, running
from records import SCENARIOS, Load

SAMPLE = re.compile(r"\s*(?P<thread>.*?)\s+(?P<pid>\d+)\s+(?P<address>[0-9a-f]+) (?P<symbol>.*)")
COPYING = re.compile(r"memmove|memcpy|memset|copy_(to|from|folio)|init_pages|post_alloc|clear_page")
LIBRARIES = re.compile(r"openraft|tokio|futures|mio|h2::|hyper|tonic|prost")
OF_CORES = ["Cluster", "Client", "Idle"]
OF_CLUSTER = ["Copying, clearing pages", "Other kernel code", "openraft, tokio, gRPC"]


def shares(profile: Path, cluster: Cluster) -> list[str]:
    script = subprocess.check_output(["perf", "script", "-i", profile, "-F", "comm,pid,ip,sym"], text=True)
    samples = [sample for sample in map(SAMPLE.match, script.splitlines()) if sample]
    counts: Counter[str] = Counter()
    for sample in samples:
        if int(sample["pid"]) not in cluster.pids:
            counts[{"swapper": "Idle", driver.PROGRAM.name: "Client"}.get(sample["thread"], "Other")] += 1
            continue
        counts["Cluster"] += 1
        if COPYING.search(sample["symbol"]):
            counts["Copying, clearing pages"] += 1
        elif sample["address"].startswith("ffff"):
            counts["Other kernel code"] += 1
        elif LIBRARIES.search(sample["symbol"]):
            counts["openraft, tokio, gRPC"] += 1
    of_cores = [counts[name] / len(samples) for name in OF_CORES]
    return [f"{share:.0%}" for share in (*of_cores, *(counts[name] / counts["Cluster"] for name in OF_CLUSTER))]


def profile(cluster: Cluster, rows: dict[str, str], *loads: Load) -> None:
    """Samples the first load. `rows` has a title for each event at which a profile starts.

    The other loads start with the first profile.
    """
    first_event, name = next(iter(rows.items()))
    topics = {f"{name}-{number}": load for number, load in enumerate(loads)}
    first, *others = topics
    for topic, load in topics.items():
        driver.create_topic(cluster, topic, load.partitions)
    cluster.wait_for_disk()
    cluster.wait_for_steady_disk()
    recorders: list[subprocess.Popen[bytes]] = []
    stopped: list[subprocess.Popen[bytes]] = []
    beside: list[Future[driver.Run]] = []

    def switch(event: str | None) -> None:
        while recorders:
            stopped.append(recorders.pop())
            stopped[-1].send_signal(signal.SIGINT)
        if event == first_event:
            for topic in others:
                beside.append(threads.submit(driver.run, cluster, "records", topic, **topics[topic]._asdict()))
        if event in rows:
            recorders.append(subprocess.Popen(["perf", "record", "-qa", "-F997", "-o", cluster.folder / event]))

    with ThreadPoolExecutor() as threads:
        try:
            run = driver.run_with_events(cluster, "records", first, topics[first]._asdict(), switch)
        finally:
            switch(None)
            for recorder in stopped:
                recorder.wait()
    if not all(one.is_sound for one in (run, *(other.result() for other in beside))):
        raise SystemExit(f"records of {first} were lost, duplicated or changed")
    for event, title in rows.items():
        line([title, *shares(cluster.folder / event, cluster)])
    for topic in topics:
        driver.run(cluster, "delete", topic)


def line(cells: list[str]) -> None:
    print("| " + " | ".join(cells) + " |", flush=True)


def main() -> None:
    if not shutil.which("perf"):
        raise SystemExit("this needs perf; on Debian, install linux-perf")
    driver.build()
    with running("chronik", Setup()) as cluster:
        half_peak = records.half_of(records.run_all(cluster, [records.PEAK], "peak"))
        heading = ["Load", *OF_CORES, *OF_CLUSTER]
        line(heading)
        line(["---"] * len(heading))
        profile(cluster, {"begin": "32-producers"}, records.scale(SCENARIOS["32-producers"], 2))
        profile(cluster, {"begin": "latency"}, SCENARIOS["latency"])
        profile(cluster, {"begin": "half-of-the-peak"}, half_peak)
        profile(cluster, {"begin": "beside-bulk"}, SCENARIOS["beside-bulk"], half_peak)
        profile(cluster, {"begin": "lz4"}, records.scale(SCENARIOS["lz4"], 4))
        profile(cluster, {"begin": "100-partitions"}, records.scale(SCENARIOS["100-partitions"], 4))
        profile(cluster, {"begin": "throughput", "end": "reading-it-back"}, SCENARIOS["throughput"])
        single_records = records.scale(SCENARIOS["beside-reader"], 3)
        profile(cluster, {"end": "beside-reader"}, SCENARIOS["throughput"], single_records)


if __name__ == "__main__":
    main()
