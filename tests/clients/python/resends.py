"""Finds the records that librdkafka may send again behind later ones, although its retries are off.

It does not count a retry after NOT_LEADER_OR_FOLLOWER. That keeps the order, unless the partition has moved on to
another connection before the error arrives. No server can prevent that, and only the debug log shows it.
"""

import logging
import re
import sys
from collections import defaultdict

Partition = tuple[str, int]
# The thread is that of a broker's connection.
EVENT = re.compile(
    r"\[thrd:(?P<thread>[^]]+)\].* (?P<topic>\S+) \[(?P<index>\d+)\]: "
    r"(?:(?P<move>joining|leaving) broker|MessageSet .* encountered error)"
)


class Resends(logging.Handler):
    """Follows one producer, whose `poll` delivers the log."""

    def __init__(self) -> None:
        super().__init__()
        self.unanswered: defaultdict[Partition, set[int]] = defaultdict(set)
        self.overtaken: set[int] = set()
        self.threads: dict[Partition, str | None] = {}

    def settings(self) -> dict[str, object]:
        logger = logging.Logger("librdkafka")
        logger.addHandler(self)
        return {"debug": "topic,msg", "logger": logger}

    def emit(self, record: logging.LogRecord) -> None:
        line = record.getMessage()
        if record.levelno > logging.DEBUG:
            print(line, file=sys.stderr)
        if not (event := EVENT.search(line)):
            return
        partition = event["topic"], int(event["index"])
        if event["move"]:
            self.threads[partition] = event["thread"] if event["move"] == "joining" else None
        elif self.threads.get(partition, event["thread"]) != event["thread"]:
            self.overtaken |= self.unanswered[partition]
