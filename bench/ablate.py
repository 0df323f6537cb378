#!/usr/bin/env python3
"""Turns parts of flow control off (CHRONIK_OFF), and prints the count of the load that each exists for.

    CHRONIK_BIN_DIR=$PWD/target/debug python3 bench/ablate.py [PART or LOAD ...]

`a,b` turns two parts off together. Everything runs in a network namespace of its own.
"""

import fcntl
import heapq
import json
import multiprocessing
import os
import select
import signal
import struct
import subprocess
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from http.client import HTTPConnection

import driver  # noqa: E402
from counting import Link, chronik, load, metric, rounded, started  # noqa: E402

MIB = 1 << 20
HALF_MB = {"size": 500_000, "batch_bytes": 1_001_000, "read": False}
ONE_MB = {"size": 1_000_000, "batch_bytes": 1_001_000, "read": False}
SINGLE = {"partitions": 1, "linger": "0s", "records": 1_000, "rate": 10, "read": False}
NARROW = Link(round_trip_ms=100, mb_per_second=25)
SLOW = Link(mb_per_second=12.5)
HERE, FAR = "10.9.0.1", "10.9.0.2"
# Broker N listens on port 700N. Brokers 2 and 3 are reached through the TUN device.
BEHIND_TUN = [
    "sh",
    "-c",
    f'n=${{0#broker-}}; exec "$@" --rpc-listen={HERE}:700$n --rpc-advertised=10.9.0.$((n>1?2:1)):700$n',
    "{name}",
]


def ip(words):
    subprocess.run(["ip", *words.split()], check=True)


def forward(tun, shape, data_packets):
    """A router between HERE and FAR, which is HERE again: a delay, a rate and a drop-tail buffer for each broker."""
    due, free_at, number = [], {}, 0
    while True:
        wait = max(0, due[0][0] - time.monotonic()) if due else None
        if select.select([tun], [], [], wait)[0]:
            packet = os.read(tun, 65536)
            if packet[0] == 0x45 and packet[9] == 6:
                round_trip, rate, buffer = shape[:]
                source, target = struct.unpack("!HH", packet[20:24])
                wire = (target, "to") if target in (7002, 7003) else (source, "from")
                now = time.monotonic()
                begins = max(now, free_at.get(wire, 0))
                data_packets.value += len(packet) > 20 + (packet[32] >> 4) * 4
                if begins - now <= buffer:
                    free_at[wire] = begins + (len(packet) / rate if rate else 0)
                    number += 1
                    # Swapping the addresses changes no checksum.
                    swapped = packet[:12] + packet[16:20] + packet[12:16] + packet[20:]
                    heapq.heappush(due, (free_at[wire] + round_trip / 2, number, swapped))
        while due and due[0][0] <= time.monotonic():
            os.write(tun, heapq.heappop(due)[2])


@contextmanager
def routed(congestion, round_trip_ms=0, mb_per_second=0, buffer_ms=100):
    """TCP sees this network's delay, queue and losses, unlike the relay's. Yields the count of packets with data."""
    tun = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tun, 0x400454CA, struct.pack("16sH22x", b"far0", 0x1001))  # TUNSETIFF, IFF_TUN | IFF_NO_PI
    ip(f"addr add {HERE}/32 dev far0")
    ip("link set far0 mtu 9000 txqueuelen 5000 up")
    ip(f"route add {FAR}/32 dev far0 src {HERE} congctl {congestion}")
    fork = multiprocessing.get_context("fork")
    packets = fork.RawValue("q", 0)
    shape = (round_trip_ms / 1e3, mb_per_second * 1e6, buffer_ms / 1e3)
    router = fork.Process(target=forward, args=(tun, shape, packets), daemon=True)
    router.start()
    try:
        yield packets
    finally:
        router.kill()
        router.join()
        os.close(tun)


@contextmanager
def cluster_of(budget_mib=2048, broker=None, **options):
    """One shard for each process. Its processes are killed at the end, which is faster than a shutdown."""
    broker = {"memory-budget-bytes": budget_mib * MIB, "worker-threads": 1, **(broker or {})}
    gateway = {"memory-budget-bytes": 2048 * MIB, "worker-threads": 1}
    with chronik(in_ram=True, broker=broker, gateway=gateway, **options) as cluster:
        try:
            yield cluster
        finally:
            kill(cluster)


def kill(cluster):
    for pid in cluster.pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def led_by_one(cluster, **topics):
    """Broker 1 leads all partitions, and each has taken a record."""
    for name, partitions in topics.items():
        topic = json.dumps({"name": name, "assignments": [[1, 2, 3]] * partitions})
        with closing(HTTPConnection(cluster.rest_address, timeout=30)) as connection:
            connection.request("POST", "/v1/topics", topic, {"Content-Type": "application/json"})
            response = connection.getresponse()
            if response.status != 201:
                raise SystemExit(f"cannot create topic {name}: {response.read().decode()}")
    together(*(partial(load, cluster, "records", n, partitions=p, records=p, read=False) for n, p in topics.items()))


def together(*calls):
    with ThreadPoolExecutor(len(calls)) as threads:
        return list(threads.map(lambda call: call(), calls))


def singles_beside_bulk(cluster, **bulk_flags):
    bulk = started(cluster, "records", "bulk", **ONE_MB, records=1_000, duration="6s", **bulk_flags)
    time.sleep(1.5)
    small, medium = together(
        partial(load, cluster, "records", "small", **SINGLE, size=100, duration="4s"),
        partial(load, cluster, "records", "medium", **SINGLE, size=16_000, duration="4s"),
    )
    return {
        "100 B p50 ms": small["ack_p50_ms"],
        "p99": small["ack_p99_ms"],
        "16 KB p50 ms": medium["ack_p50_ms"],
        "bulk MB/s": bulk.result()["mb_per_second"],
    }


def fetch():
    """A 1 KB fetch beside 4 consumers that catch up; gateway's link 100 ms, 25 MB/s"""
    with cluster_of(brokers=1, relayed=True) as cluster:
        load(cluster, "create", "wide", partitions=16, replicas=1)
        load(cluster, "create", "small", partitions=1, replicas=1)
        load(cluster, "records", "wide", partitions=16, records=64, **HALF_MB)
        load(cluster, "records", "small", partitions=1, records=1, size=1_000, read=False)
        cluster.shape(gateways=NARROW)
        probe = started(cluster, "probe", "small", duration="5s")
        readers = [started(cluster, "read", "wide", records=64, size=500_000) for _ in range(4)]
        rate = sum(reader.result()["read_mb_per_second"] for reader in readers)
        figures = probe.result()
        return {
            "mean ms": 5_000 / figures["fetches"] - 10,
            "p50": figures["fetch_p50_ms"],
            "max": figures["fetch_max_ms"],
            "bulk MB/s": rate,
        }


def produce():
    """A single record beside bulk that fills a window of 8 MiB; gateway's link 100 ms, 25 MB/s"""
    with cluster_of(320, brokers=1, relayed=True) as cluster:
        load(cluster, "create", "wide", partitions=16, replicas=1)
        load(cluster, "create", "small", partitions=1, replicas=1)
        cluster.shape(gateways=NARROW)
        bulk = started(cluster, "records", "wide", partitions=16, producers=4, records=280, in_flight=8, **HALF_MB)
        time.sleep(1)
        single = load(cluster, "records", "small", **SINGLE, size=100, duration="3s")
        rate = bulk.result()["mb_per_second"]
        return {"p50 ms": single["ack_p50_ms"], "p99": single["ack_p99_ms"], "bulk MB/s": rate}


def partition():
    """8 producers to one partition; gateway's link 300 ms"""
    with cluster_of(brokers=1, relayed=True) as cluster:
        load(cluster, "create", "one", partitions=1, replicas=1)
        cluster.shape(gateways=Link(round_trip_ms=300))
        figures = load(cluster, "records", "one", partitions=1, producers=8, records=320, in_flight=16, **HALF_MB)
        return {"MB per round trip": figures["mb_per_second"] * 0.3}


def full_pool():
    """Single records while acks=1 keeps `produce` (12 MiB) full; brokers' links 12.5 MB/s"""
    with cluster_of(256, relayed=True) as cluster:
        led_by_one(cluster, bulk=16, small=1, medium=1)
        cluster.shape(brokers=SLOW)
        return singles_beside_bulk(cluster, partitions=16, in_flight=16, acks=1)


def full_link():
    """Single records while 20 MB in flight keep the link's budget (12 MiB) full; brokers' links 12.5 MB/s"""
    with cluster_of(256, {"storage.memory-max-bytes": 192 * MIB}, relayed=True) as cluster:
        led_by_one(cluster, bulk=20, small=1, medium=1)
        cluster.shape(brokers=SLOW)
        return singles_beside_bulk(cluster, partitions=20, in_flight=20)


def link(congestion):
    with routed(congestion, 20, 12.5), cluster_of(broker_prefix=BEHIND_TUN) as cluster:
        led_by_one(cluster, bulk=5, small=1, medium=1)
        return singles_beside_bulk(cluster, partitions=5, in_flight=5)


def cubic():
    """Single records beside 5 MB in flight; real TCP (CUBIC), 20 ms, 12.5 MB/s, a router's buffer of 100 ms"""
    return link("cubic")


def bbr():
    """The same with BBR"""
    return link("bbr")


def far_bulk():
    """Bulk to one partition; brokers' links 200 ms"""
    with cluster_of(relayed=True) as cluster:
        led_by_one(cluster, far=1)
        cluster.shape(brokers=Link(round_trip_ms=200))
        # The links' windows grow during the first run. With acks=1, the client's five requests are no limit.
        for duration in ("2s", "3s"):
            flags = {"partitions": 1, "records": 200, "in_flight": 8, "acks": 1, "duration": duration, **ONE_MB}
            before, began = metric(cluster, "broker", "chronik_broker_produced_records_total"), time.monotonic()
            load(cluster, "records", "far", **flags)
        records = metric(cluster, "broker", "chronik_broker_produced_records_total") - before
        return {"MB committed per round trip": records / (time.monotonic() - began) * 0.2}


def far_small():
    """acks=all beside 1,500 small records a second with acks=1, in one partition; brokers' links 200 ms"""
    with cluster_of(relayed=True) as cluster:
        led_by_one(cluster, far=1)
        cluster.shape(brokers=Link(round_trip_ms=200))
        flags = {**SINGLE, "size": 100, "acks": 1, "rate": 1_500, "records": 10_000, "duration": "5s"}
        stream = started(cluster, "records", "far", **flags)
        single = load(cluster, "records", "far", **SINGLE, size=100, duration="4s")
        stream.result()
        appends = metric(cluster, "broker", "chronik_broker_raft_appends_sent_total")
        return {"p50 ms": single["ack_p50_ms"], "p99": single["ack_p99_ms"], "appends": appends}


def messages():
    """400 records, one after the other"""
    with routed("cubic") as packets, cluster_of(broker_prefix=BEHIND_TUN) as cluster:
        led_by_one(cluster, one=1)
        before = packets.value
        figures = load(cluster, "records", "one", **{**SINGLE, "records": 400, "rate": 100}, size=100, in_flight=1)
        return {
            "packets with followers per record": (packets.value - before) / 400,
            "CPU us per record": figures["cluster_cpu_seconds"] * 1e6 / 400,
        }


LOADS = {
    cubic: ["link-window", "link-window,link-pieces", "link-pieces", "link-turns", "link-medium"],
    bbr: ["link-window"],
    fetch: ["fetch-pieces", "bulk-fetch", "fetch-pieces,bulk-fetch"],
    produce: ["bulk-produce", "window-small"],
    partition: ["extra-units"],
    full_pool: ["produce-small"],
    full_link: ["link-reserves"],
    far_bulk: ["session-growth"],
    far_small: ["session-pause"],
    messages: ["notices"],
}


def run(measure, off, on=None):
    os.environ["CHRONIK_OFF"] = off
    began = time.monotonic()
    try:
        counts = measure()
    except (Exception, SystemExit):
        traceback.print_exc()
        print(f"  {off or 'all on':26} FAILED", flush=True)
        return None
    change = lambda name: f" ({counts[name] / on[name] - 1:+.0%})" if on and on[name] else ""  # noqa: E731
    cells = "; ".join(f"{name} {rounded(value)}{change(name)}" for name, value in counts.items())
    print(f"  {off or 'all on':26} {cells}  [{time.monotonic() - began:.0f} s]", flush=True)
    return counts


def main():
    asked = [word for word in sys.argv[1:] if word != "--inside"]
    parts = {measure: set(",".join(offs).split(",")) for measure, offs in LOADS.items()}
    known = set().union(*parts.values(), (measure.__name__ for measure in LOADS))
    if unknown := set(",".join(asked).split(",")) - known - {""}:
        raise SystemExit(f"unknown: {unknown}; choose from {' '.join(sorted(known))}")
    if "--inside" not in sys.argv:
        driver.build()
        os.execvp("unshare", ["unshare", "--net", sys.executable, __file__, "--inside", *asked])
    ip("link set lo up")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for measure, offs in LOADS.items():
        if asked and measure.__name__ not in asked:
            offs = [word for word in asked if set(word.split(",")) <= parts[measure]]
        if offs:
            print(f"{measure.__name__}: {measure.__doc__}", flush=True)
            if on := run(measure, ""):
                for off in offs:
                    run(measure, off, on)


if __name__ == "__main__":
    main()
