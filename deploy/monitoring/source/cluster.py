"""The first dashboard to open: health, traffic, disks and processes."""

from panels import chart, number, page, percentiles
from promql import busiest, of_leader, quantile, rate, total

OURS = '{job=~"chronik-.+"}'


def partitions(states: str) -> str:
    return of_leader(f'chronik_controller_partitions{{state=~"{states}"}}')


DASHBOARD = page(
    "cluster",
    "cluster",
    {
        "Now": [
            number("Services down", "Targets that Prometheus cannot scrape.", "short", total(f"1 - up{OURS}"), "red"),
            number("Offline", "Partitions that take no writes.", "short", partitions("offline"), "red"),
            number("Below min ISR", "Partitions that refuse acks=all.", "short", partitions("under_min_isr"), "red"),
            number(
                "Under-replicated",
                "Partitions with a replica out of sync.",
                "short",
                partitions("under_replicated"),
                "orange",
            ),
            number("Brokers", "Not fenced.", "short", of_leader('chronik_controller_brokers{state="active"}')),
            number("Gateways", "Registered with the controllers.", "short", of_leader("chronik_controller_gateways")),
            number("Topics", "Including internal ones.", "short", of_leader("chronik_controller_topics")),
            number("Partitions", "Of all topics.", "short", total(partitions("led|leaderless"))),
        ],
        "Health": [
            chart(
                "Firing alerts",
                "docs/runbooks.md says what to do for each.",
                "short",
                {"{{alertname}}": total('ALERTS{alertname=~"Chronik.+", alertstate="firing"}', "alertname")},
            ).no_value("none"),
            chart(
                "Partitions that need attention",
                "`chronik partition list --state` names them. A gap means that no controller was leader.",
                "short",
                {"{{state}}": partitions("offline|under_min_isr|under_replicated|reassigning|not_preferred_leader")},
            ),
            chart(
                "Partitions led",
                "`chronik cluster rebalance` evens them out.",
                "short",
                {"{{instance}}": "chronik_broker_partitions_led"},
            ),
        ],
        "Traffic": [
            chart(
                "Bytes",
                "Record batches as stored, without replication.",
                "binBps",
                {
                    "produced": rate("chronik_broker_produced_bytes_total"),
                    "fetched": rate("chronik_broker_fetched_bytes_total"),
                },
            ),
            chart(
                "Records",
                "A record that two groups read is fetched twice.",
                "cps",
                {
                    "produced": rate("chronik_broker_produced_records_total"),
                    "fetched": rate("chronik_broker_fetched_records_total"),
                },
            ),
            chart(
                "Produce latency",
                "From request to answer at the gateway. A dot opens the trace of one request.",
                "s",
                percentiles('chronik_gateway_request_duration_seconds_bucket{api="Produce"}'),
                traced=True,
            ),
        ],
        "Gateways": [
            chart(
                "Requests",
                "The ten most used Kafka APIs.",
                "reqps",
                {"{{api}}": busiest("chronik_gateway_requests_total", "api")},
            ),
            chart(
                "Partition errors",
                "By Kafka's code: 1 offset out of range, 6 not leader, 7 timeout, 19 not enough replicas, 56 storage.",
                "cps",
                {
                    "produce {{error}}": rate("chronik_gateway_produce_partition_errors_total", "error"),
                    "fetch {{error}}": rate("chronik_gateway_fetch_partition_errors_total", "error"),
                },
            ).no_value("none"),
            chart("Connections", "Of Kafka clients.", "short", {"{{instance}}": "chronik_gateway_connections"}),
        ],
        "Disks": [
            chart(
                "Room for records",
                "Free space above the reserve. At 0, the broker refuses records.",
                "bytes",
                {"{{instance}}": "clamp_min(chronik_broker_disk_free_bytes - chronik_broker_disk_reserved_bytes, 0)"},
            ),
            chart(
                "Size of logs",
                "All replicas on a broker, with their indexes.",
                "bytes",
                {"{{instance}}": "chronik_broker_log_disk_bytes or chronik_broker_log_bytes"},
            ),
            chart(
                "Fsync time, p99",
                "Every commit waits for the fsync of a majority.",
                "s",
                {"{{instance}}": quantile(0.99, "chronik_broker_fsync_seconds_bucket", "instance")},
            ),
        ],
        "Repairs and moves": [
            chart(
                "Replicas in trouble",
                "`chronik cluster health` names them.",
                "short",
                {
                    "damaged": total("chronik_broker_logs_damaged"),
                    "incomplete": total("chronik_broker_replicas_incomplete"),
                    "failed": total("chronik_broker_replicas_failed"),
                    "not running": total("chronik_broker_replicas_missing"),
                },
            ),
            chart(
                "Moves",
                "Partitions whose replicas are being moved, and obstacles that `chronik balancer status` explains.",
                "short",
                {
                    "{{state}}": of_leader("chronik_controller_reassignments"),
                    "blocked: {{task}}": of_leader("chronik_controller_balancer_obstacles"),
                },
            ),
            chart(
                "Copied segments",
                "Files received from other brokers, to catch up or to repair a log.",
                "binBps",
                {"{{instance}}": rate("chronik_broker_copied_bytes_total", "instance")},
            ),
        ],
        "Processes": [
            chart(
                "Processor",
                "100% is one core.",
                "percentunit",
                {"{{instance}}": rate(f"process_cpu_seconds_total{OURS}", "instance")},
            ),
            chart(
                "Busiest shard",
                "Near 100%, this thread limits the process. Add cores, partitions or client connections.",
                "percentunit",
                {"{{instance}}": f"max by (instance) ({rate('chronik_shard_busy_seconds_total', 'instance, shard')})"},
            ),
            chart(
                "Versions", "Processes by release.", "short", {"{{version}}": total("chronik_build_info", "version")}
            ),
        ],
        "Memory and files": [
            chart(
                "Memory",
                "Resident, without the page cache.",
                "bytes",
                {"{{instance}}": f"process_resident_memory_bytes{OURS}"},
            ),
            chart(
                "Memory budget",
                "Resident memory as a share of the budget. Peaks up to 125% are expected.",
                "percentunit",
                {"{{instance}}": f"process_resident_memory_bytes{OURS} / chronik_memory_budget_bytes{OURS}"},
            ),
            chart(
                "Memory pools",
                "The fullest pool of each kind. While one is full, its work waits or takes smaller steps.",
                "percentunit",
                {"{{pool}}": "max by (pool) (chronik_memory_pool_used_bytes / chronik_memory_pool_size_bytes)"},
            ),
            chart(
                "Open files",
                "Files and connections, as a share of the limit.",
                "percentunit",
                {"{{instance}}": f"process_open_fds{OURS} / process_max_fds{OURS}"},
            ),
        ],
    },
)
