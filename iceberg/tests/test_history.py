"""What happens to a table when its topic is replaced, restored, shortened, compacted or moved to another leader."""

import json
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import NewPartitions
from harness.cluster import Cluster
from harness.lake import Lake
from harness.process import DEADLINE_SECONDS, http_json, wait_for
from harness.relay import Request, Response
from harness.service import Service

SHORT_SEGMENTS = {"segment.ms": "100"}


@pytest.fixture(scope="module")
def three_brokers() -> Iterator[Cluster]:
    """They check for retention and compaction five times a second."""
    names = ["RETENTION_CHECK_INTERVAL_MS", "COMPACTION_CHECK_INTERVAL_MS"]
    cluster = Cluster(brokers=3, environment={f"CHRONIK_BROKER_LOG__{name}": "200" for name in names})
    yield cluster
    cluster.stop()


def values(prefix: str, count: int) -> list[bytes]:
    return [f"{prefix}{number}".encode() for number in range(count)]


def written(lake: Lake, topic: str, count: int) -> list[tuple[int, int, bytes]]:
    """The partition, the offset and the value of each row, once the table has that many."""
    rows = lake.wait_for_rows(topic, count)
    return sorted((row["_kafka"]["partition"], row["_kafka"]["offset"], row["_value"]) for row in rows)


def numbered(records: list[bytes], first_offset: int = 0, partition: int = 0) -> list[tuple[int, int, bytes]]:
    return [(partition, offset, value) for offset, value in enumerate(records, first_offset)]


def notes(lake: Lake, topic: str, name: str) -> list[str]:
    summaries = (snapshot.summary for snapshot in lake.table(topic).snapshots())
    return [note for summary in summaries if summary and (note := summary[name])]


def log_start(cluster: Cluster, topic: str) -> int:
    consumer = Consumer({**cluster.client_settings(), "group.id": "unused"})
    try:
        return consumer.get_watermark_offsets(TopicPartition(topic, 0), DEADLINE_SECONDS)[0]
    finally:
        consumer.close()


def delete_records(cluster: Cluster, topic: str, offset: int, partition: int = 0) -> None:
    admin = cluster.admin()
    for future in admin.delete_records([TopicPartition(topic, partition, offset)]).values():
        future.result()


def resume(service: Service, topic: str, place: str) -> None:
    outcome = service.run("resume", topic, "--from", place)
    assert outcome.returncode == 0, outcome.stderr


def test_a_topic_that_is_created_again_stops_its_table_until_it_is_resumed(lake: Lake) -> None:
    old, new = values("old", 3), values("new", 6)
    first_offsets = {"start": 0, "offsets": 3, "end": 5}
    topics = {place: lake.topic(place) for place in first_offsets}
    for topic in topics.values():
        lake.cluster.produce(topic, old)
    service = lake.service().start()
    for topic in topics.values():
        lake.wait_for_rows(topic, 3)
    refused = service.run("resume", topics["start"], "--from", "start")
    assert (refused.returncode, "needs no decision" in refused.stderr) == (1, True), refused.stderr

    admin = lake.cluster.admin()
    for future in admin.delete_topics(list(topics.values()), operation_timeout=60).values():
        future.result()
    lake.cluster.create_topics(list(topics.values()))
    for place, topic in topics.items():
        lake.cluster.produce(topic, new[:5])
        assert "deleted and created again" in service.wait_for_state(topic, "stopped")["problem"]
        assert lake.row_count(topic) == 3
        # The group must not release a retention hold on the new records.
        group = f"chronik-iceberg.{lake.table_name(topic)}"
        wait_for("the group is at 0", lambda on=(group, topic): lake.cluster.group_offsets(*on)[0].offset == 0)
        resume(service, topic, place)
        lake.cluster.produce(topic, new[5:])
    for place, topic in topics.items():
        expected = numbered(old) + numbered(new)[first_offsets[place] :]
        assert written(lake, topic, len(expected)) == sorted(expected)
        assert "deleted and created again" in notes(lake, topic, "chronik.resumed")[0]
        service.wait_for_state(topic, "running")


def test_a_restored_data_folder_stops_only_the_tables_that_have_lost_records(
    lake: Lake, start_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    folder, copy = tmp_path / "cluster", tmp_path / "copy"
    cluster = lake.cluster = start_cluster(folder=folder)
    shorter, equal, longer, intact = topics = [lake.topic(name) for name in ["shorter", "equal", "longer", "intact"]]
    kept, lost = values("kept", 2), values("lost", 3)
    for topic in topics:
        cluster.produce(topic, kept)
    cluster.stop()
    shutil.copytree(folder, copy)
    cluster.start()
    for topic in [shorter, equal, longer]:
        cluster.produce(topic, lost)
    service = lake.service().start()
    for topic in topics:
        lake.wait_for_rows(topic, 2 if topic == intact else 5)
    service.stop()

    cluster.stop()
    shutil.rmtree(folder)
    copy.rename(folder)
    cluster.start()
    for topic, count in [(shorter, 1), (equal, 3), (longer, 5), (intact, 1)]:
        for value in values("new", count):
            cluster.produce(topic, [value])
    service.start()
    assert "read up to offset 5, and now ends at 3" in service.wait_for_state(shorter, "stopped")["problem"]
    for topic in [equal, longer]:
        assert "has given out offsets again" in service.wait_for_state(topic, "stopped")["problem"]
    assert written(lake, intact, 3) == numbered([*kept, b"new0"])
    assert [lake.row_count(topic) for topic in [shorter, equal, longer]] == [5, 5, 5]

    # The table stays stopped when retention has removed the records that show the change.
    service.stop()
    delete_records(cluster, longer, 6)
    service.start()
    assert "has given out offsets again" in service.wait_for_state(longer, "stopped")["problem"]
    assert lake.row_count(longer) == 5

    resume(service, shorter, "offsets")
    cluster.produce(shorter, [b"later"])
    assert written(lake, shorter, 6) == sorted([*numbered(kept + lost), (0, 3, b"later")])


def test_resume_moves_only_the_partitions_that_have_changed(
    lake: Lake, start_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    folder, copy = tmp_path / "cluster", tmp_path / "copy"
    cluster = lake.cluster = start_cluster(folder=folder)
    topic = lake.topic(partitions=3)
    group = f"chronik-iceberg.{lake.table_name(topic)}"

    def produce(value: bytes, *partitions: int) -> None:
        cluster.produce(topic, [{"partition": index, "value": value} for index in partitions])

    def group_offsets() -> list[int]:
        return [one.offset for one in cluster.group_offsets(group, topic, 3)]

    produce(b"kept", 0, 1, 2)
    cluster.stop()
    shutil.copytree(folder, copy)
    cluster.start()
    produce(b"lost", 1, 2)
    service = lake.service().start()
    lake.wait_for_rows(topic, 5)
    service.stop()
    cluster.stop()
    shutil.rmtree(folder)
    copy.rename(folder)
    cluster.start()
    produce(b"new", 2)
    service.start().wait_for_state(topic, "stopped")
    wait_for("the group holds all records", lambda: group_offsets() == [0, 0, 0])

    # Partition 2 counts as changed even when the batch that shows it is gone.
    delete_records(cluster, topic, 2, partition=2)
    checkpoint = json.loads(lake.table(topic).properties["chronik.checkpoint"])
    assert checkpoint["history_change"]["partitions"] == [1, 2]
    produce(b"unread", 0)
    outcome = service.run("resume", topic, "--from", "end")
    assert "Partition 1 was at offset 2, and continues at 1." in outcome.stdout, outcome.stderr
    assert json.loads(notes(lake, topic, "chronik.resumed")[0])["partitions"] == [
        {"partition": 1, "old_offset": 2, "new_offset": 1},
        {"partition": 2, "old_offset": 2, "new_offset": 2},
    ]
    lost = [row for index in (1, 2) for row in numbered([b"kept", b"lost"], 0, index)]
    assert written(lake, topic, 6) == numbered([b"kept", b"unread"]) + lost
    wait_for("the group follows the table", lambda: group_offsets() == [2, 1, 2])


def test_deleted_records_are_a_gap_unless_the_table_is_newer(lake: Lake) -> None:
    topic, records = lake.topic(), values("v", 12)
    lake.cluster.produce(topic, records[:4])
    delete_records(lake.cluster, topic, 2)
    service = lake.service().start()
    lake.wait_for_rows(topic, 2)
    service.stop()
    assert notes(lake, topic, "chronik.gaps") == []

    lake.cluster.produce(topic, records[4:])
    delete_records(lake.cluster, topic, 9)
    service.start()
    assert written(lake, topic, 5) == numbered(records[2:4], 2) + numbered(records[9:], 9)
    service.wait_for_pass(topic)
    gaps = [json.loads(note) for note in notes(lake, topic, "chronik.gaps")]
    assert gaps == [[{"partition": 0, "from": 4, "to": 9}]]
    assert service.metric("chronik_iceberg_gap_offsets_total") == 5
    assert "the table has a gap" in service.log()


def test_the_gap_of_a_commit_with_an_unknown_outcome_is_reported_by_the_next_pass(lake: Lake) -> None:
    topic, relay = lake.topic(), lake.relay()
    service = lake.service(catalog={"url": relay.url}).start()
    service.wait_for_pass(topic)
    service.stop()
    lake.cluster.produce(topic, values("v", 5))
    delete_records(lake.cluster, topic, 3)

    def fail_from_the_commit_on(request: Request) -> Response:
        response = request.forward()
        if not request.is_commit():
            return response
        relay.rule = lambda _: Response(504)
        return Response(504)

    relay.rule = fail_from_the_commit_on
    service.start().wait_for_state(topic, "failing")
    assert (lake.row_count(topic), service.metric("chronik_iceberg_gap_offsets_total")) == (2, 0)
    relay.rule = Request.forward
    service.wait_for_pass(topic)
    assert [service.metric(f"chronik_iceberg_{name}_total") for name in ("gap_offsets", "rows")] == [3, 2]
    assert service.log().count("the table has a gap") == 1


def test_a_missing_object_of_the_tier_fails_the_pass_after_the_records_before_it(
    lake: Lake, start_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    names = ["LOG__RETENTION_CHECK_INTERVAL_MS", "TIER__CHECK_INTERVAL_MS", "TIER__UPLOAD_AFTER_MS"]
    environment = {f"CHRONIK_BROKER_{name}": "200" for name in names}
    cluster = lake.cluster = start_cluster(arguments=[f"--bucket=file://{tmp_path}"], environment=environment)
    topic = lake.topic(config={**SHORT_SEGMENTS, "remote.storage.enable": "true", "local.retention.ms": "100"})

    def local_start() -> int:
        partitions = http_json(f"{cluster.console_url}/v1/tier?topic={topic}")["topics"][0]["partitions"]
        return partitions[0]["local_start_offset"] if partitions else 0

    records = values("v", 2)
    for end, value in enumerate(records, 1):
        cluster.produce(topic, [value])
        wait_for("only the bucket has the record", lambda end=end: local_start() == end)
    second = max(tmp_path.glob("topics/*/0/*.log"))
    hidden = second.rename(tmp_path / "hidden")
    service = lake.service().start()
    assert "partition 0" in service.wait_for_state(topic, "failing")["problem"]
    assert written(lake, topic, 1) == numbered(records[:1])
    hidden.rename(second)
    assert written(lake, topic, 2) == numbered(records)


def test_added_partitions_are_read_from_offset_zero(lake: Lake) -> None:
    topic, records = lake.topic(), values("v", 3)
    lake.cluster.produce(topic, records)
    service = lake.service().start()
    lake.wait_for_rows(topic, 3)
    service.stop()
    admin = lake.cluster.admin()
    admin.create_partitions([NewPartitions(topic, 3)], operation_timeout=60)[topic].result()
    lake.cluster.produce(topic, [{"partition": index, "value": value} for index in (1, 2) for value in records])
    delete_records(lake.cluster, topic, 1, partition=2)
    service.start()
    assert written(lake, topic, 8) == numbered(records) + numbered(records, 0, 1) + numbered(records[1:], 1, 2)
    assert json.loads(notes(lake, topic, "chronik.gaps")[0]) == [{"partition": 2, "from": 0, "to": 1}]


def test_batches_larger_than_a_fetch_are_read_from_several_partitions(lake: Lake) -> None:
    topic = lake.topic(partitions=2, config={"max.message.bytes": "8000000"})
    producer, large = lake.cluster.producer({"message.max.bytes": 8_000_000}), b"x" * 4_500_000
    service = lake.service().start()
    # The second pass first gets the large batch with which the first one has ended.
    for count in (2, 4):
        for partition in range(2):
            producer.produce(topic, large, partition=partition)
        assert producer.flush(DEADLINE_SECONDS) == 0
        service.wait_until(f"{count} rows", lambda count=count: lake.row_count(topic) >= count)
    rows = written(lake, topic, 4)
    assert [(*row[:2], row[2] == large) for row in rows] == [(0, 0, True), (0, 1, True), (1, 0, True), (1, 1, True)]


def test_retention_waits_for_a_tables_group_and_otherwise_leaves_a_gap(lake: Lake, three_brokers: Cluster) -> None:
    lake.cluster = three_brokers
    group = f"chronik-iceberg.{lake.table_name(f'{lake.namespace}.held')}"
    config = {**SHORT_SEGMENTS, "retention.ms": "100"}
    held, free = lake.topic("held", config={**config, "retention.hold.groups": group}), lake.topic("free", 1, config)
    service = lake.service().start()
    for topic in (held, free):
        service.wait_for_pass(topic)
    service.stop()

    records = values("v", 3)
    for topic in (held, free):
        three_brokers.produce(topic, records)
    wait_for("retention has deleted the records", lambda: log_start(three_brokers, free) == 3)
    service.start()
    assert written(lake, held, 3) == numbered(records)
    gaps = service.wait_until("the gap is recorded", lambda: notes(lake, free, "chronik.gaps"))
    assert json.loads(gaps[0]) == [{"partition": 0, "from": 0, "to": 3}]
    wait_for("the hold has released the records", lambda: log_start(three_brokers, held) == 3)
    service.wait_for_pass(held)
    assert notes(lake, held, "chronik.gaps") == []


def test_compaction_of_the_last_batch_is_neither_a_gap_nor_a_change(lake: Lake, three_brokers: Cluster) -> None:
    lake.cluster = three_brokers
    config = {**SHORT_SEGMENTS, "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"}
    topic = lake.topic(config={**config, "max.compaction.lag.ms": "100"}, partitions=2)

    def produce(*keys_by_partition: str) -> None:
        pairs = [(index, key) for index, keys in enumerate(keys_by_partition) for key in keys]
        three_brokers.produce(topic, [{"partition": index, "key": key, "value": key} for index, key in pairs])

    def offsets_left() -> list[tuple[int, int]]:
        consumer = Consumer({**three_brokers.client_settings(), "group.id": "unused", "enable.partition.eof": True})
        consumer.assign([TopicPartition(topic, index, 0) for index in range(2)])
        offsets, end_count = [], 0
        while end_count < 2:
            message = consumer.poll(DEADLINE_SECONDS)
            end_count += bool(message.error())
            offsets += [] if message.error() else [(message.partition(), message.offset())]
        consumer.close()
        return sorted(offsets)

    produce("ab", "ab")
    service = lake.service().start()
    lake.wait_for_rows(topic, 4)
    service.stop()
    # The last batch of partition 0 loses a record, and that of partition 1 both.
    produce("bb", "aab")
    left = [(0, 0), (0, 3), (1, 3), (1, 4)]
    wait_for("the topic is compacted", lambda: offsets_left() == left)
    service.start()
    assert [row[:2] for row in written(lake, topic, 7)] == [(0, 0), (0, 1), (0, 3), (1, 0), (1, 1), (1, 3), (1, 4)]
    service.wait_for_pass(topic)
    assert notes(lake, topic, "chronik.gaps") == []


def test_a_killed_broker_and_an_open_transaction_only_delay_records(lake: Lake, three_brokers: Cluster) -> None:
    lake.cluster = three_brokers
    topic, partitions = lake.topic(partitions=6), range(6)
    before, pending, during, after = (values(name, 2) for name in ["before", "pending", "during", "after"])

    def produce(records: list[bytes]) -> None:
        three_brokers.produce(topic, [{"partition": index, "value": one} for index in partitions for one in records])

    produce(before)
    producer = three_brokers.producer({"transactional.id": topic})
    producer.init_transactions()
    producer.begin_transaction()
    for value in pending:
        producer.produce(topic, value, partition=0)
    assert producer.flush(DEADLINE_SECONDS) == 0
    service = lake.service().start()
    lake.wait_for_rows(topic, 12)

    three_brokers.launcher.kill_broker(producer.list_topics(topic).topics[topic].partitions[0].leader)
    produce(during)
    assert [row for row in written(lake, topic, 22) if row[0] == 0] == numbered(before)
    producer.commit_transaction()
    produce(after)
    expected = [row for index in partitions[1:] for row in numbered(before + during + after, 0, index)]
    # The transaction's marker has offset 6.
    assert written(lake, topic, 38) == numbered(before + pending + during) + numbered(after, 7) + expected
    assert "the table has stopped" not in service.log()
    assert notes(lake, topic, "chronik.gaps") == []
