"""Traffic and size of topics, and the lag of their groups."""

from panels import any_of, chart, page
from promql import busiest, largest, rate, total

TOPIC = '{topic=~"$topic"}'
BOTH = '{group=~"$group", topic=~"$topic"}'

DASHBOARD = page(
    "topics",
    "topics and groups",
    {
        "Groups: the top ten": [
            chart(
                "Lag",
                "In offsets, not records. A transaction's final marker leaves a lag of 1 in its partition.",
                "short",
                {"{{group}} on {{topic}}": largest(f"chronik_group_lag_offsets{BOTH}", "group, topic")},
            ),
            chart(
                "Progress",
                "How fast the committed offsets advance.",
                "cps",
                {"{{group}} on {{topic}}": busiest(f"chronik_group_consumed_offsets_total{BOTH}", "group, topic")},
            ),
            chart(
                "Members",
                "Consumers that assign their own partitions are not members.",
                "short",
                {"{{group}}": largest('chronik_group_members{group=~"$group"}', "group")},
            ),
        ],
        "Writes: the top ten": [
            chart(
                "Produced bytes",
                "As stored, without replication.",
                "binBps",
                {"{{topic}}": busiest(f"chronik_broker_topic_produced_bytes_total{TOPIC}", "topic")},
            ),
            chart(
                "Produced records",
                "Counted by the leaders.",
                "cps",
                {"{{topic}}": busiest(f"chronik_broker_topic_produced_records_total{TOPIC}", "topic")},
            ),
            chart(
                "Size on disks",
                "All replicas together.",
                "bytes",
                {"{{topic}}": largest(f"chronik_broker_topic_log_bytes{TOPIC}", "topic", "sum")},
            ),
        ],
        "Reads: the top ten": [
            chart(
                "Fetched bytes",
                "By all consumers.",
                "binBps",
                {"{{topic}}": busiest(f"chronik_broker_topic_fetched_bytes_total{TOPIC}", "topic")},
            ),
            chart(
                "Fetched records",
                "By all consumers.",
                "cps",
                {"{{topic}}": busiest(f"chronik_broker_topic_fetched_records_total{TOPIC}", "topic")},
            ),
        ],
        "Whole cluster": [
            chart(
                "Groups by state",
                "A group that keeps rebalancing has members that come and go.",
                "short",
                {"{{type}} {{state}}": "max by (type, state) (chronik_groups)"},
            ),
            chart(
                "Hanging transactions",
                "Partitions with a transaction that has been open and idle for 20 minutes.",
                "short",
                {"partitions": total("chronik_broker_late_transactions")},
            ),
            chart(
                "Records given up",
                "By share groups, after their last delivery.",
                "cps",
                {"records": rate("chronik_broker_share_records_given_up_total")},
            ),
            chart(
                "Missing from this page",
                "Series beyond the limits, brokers that did not answer the leading controller, and incomplete lags.",
                "short",
                {
                    "topics": "max(chronik_broker_topics_left_out)",
                    "series of {{kind}}": "max by (kind) (chronik_sample_series_omitted)",
                    "brokers": "max(chronik_sample_missing_brokers)",
                    "incomplete lags": "sum(max by (group, topic) (chronik_group_lag_incomplete))",
                },
            ),
        ],
    },
    [any_of("topic", "chronik_broker_topic_log_bytes"), any_of("group", "chronik_group_members")],
)
