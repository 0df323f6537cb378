"""Mirrors: how far they are behind their sources, and what they cannot copy."""

from panels import chart, number, page
from promql import rate, total

COPY = "chronik_broker_mirror"
SYNC = "chronik_controller_mirror"
BY_MIRROR = "{{mirror}}"

DASHBOARD = page(
    "mirrors",
    "mirrors",
    {
        "Now": [
            number("Copying", "Partitions that follow a source.", "short", total(f"{COPY}_partitions")),
            number(
                "Failed",
                "Partitions. `chronik mirror describe` has the reasons.",
                "short",
                total(f"{COPY}_failed_partitions"),
                "red",
            ),
            number("Not synced", "Topics, groups and listings.", "short", total(f"{SYNC}_blockers"), "orange"),
            number(
                "Lost offsets",
                "Deleted by a source before they were copied, in this time range.",
                "short",
                total(f"increase({COPY}_lost_offsets_total[$__range])"),
                "red",
            ),
        ],
        "What a failover would lose": [
            chart(
                "Lag in seconds",
                "Of the slowest partition. It also grows while the source is unreachable.",
                "s",
                {BY_MIRROR: f"max by (mirror) ({COPY}_lag_seconds)"},
            ),
            chart(
                "Lag in offsets",
                "As of the last contact.",
                "short",
                {BY_MIRROR: total(f"{COPY}_lag_offsets", "mirror")},
            ),
            chart(
                "Age of the sync",
                "Since topics, configs, group offsets and ACLs were last copied in full.",
                "s",
                {BY_MIRROR: f"max by (mirror) ({SYNC}_sync_age_seconds)"},
            ),
        ],
        "Source": [
            chart(
                "Copied bytes",
                "As the source stores them.",
                "binBps",
                {BY_MIRROR: rate(f"{COPY}_copied_bytes_total", "mirror")},
            ),
            chart(
                "Last contact",
                "Longest time since the source answered for a partition.",
                "s",
                {BY_MIRROR: f"max by (mirror) ({COPY}_last_contact_seconds)"},
            ),
            chart(
                "Failed fetches",
                "A few are normal when leaders change at the source.",
                "ops",
                {BY_MIRROR: rate(f"{COPY}_fetch_errors_total", "mirror")},
            ),
        ],
    },
)
