"""A cluster of `chronik dev`, with clients for it."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, override

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from confluent_kafka.schema_registry import SchemaRegistryClient

import chronik
from harness.process import CHRONIK, DEADLINE_SECONDS, ending_with_tests

chronik.PROGRAM = CHRONIK


class _ClusterInFolder(chronik.Cluster):
    """Not embedded, so it stops in order and leaves its data. Start it from the main thread."""

    @override
    def _command(self, flags: Sequence[str]) -> list[str]:
        return ending_with_tests([CHRONIK, "dev", "--json", "--controllers=1", *flags])


class Cluster:
    """One controller, one gateway and by default one broker.

    Without a `folder`, the data is temporary, and `launcher` can kill and restart brokers. With one, the cluster can
    be stopped and started again, and keeps its data and its ports. A `secure` one has TLS, ACLs and the user admin.
    """

    bootstrap: str
    registry_url: str
    console_url: str
    data_dir: Path
    launcher: chronik.Cluster

    def __init__(
        self,
        *,
        folder: Path | None = None,
        secure: bool = False,
        brokers: int = 1,
        arguments: Sequence[str] = (),
        environment: Mapping[str, str] | None = None,
    ) -> None:
        self._folder, self._secure, self._brokers, self._environment = folder, secure, brokers, environment
        self._arguments = [*arguments, *(["--secure"] if secure else [])]
        self.start()

    def start(self) -> None:
        kind, arguments = chronik.Cluster, self._arguments
        if self._folder is not None:
            kind, arguments = _ClusterInFolder, [*arguments, f"--data-dir={self._folder}"]
            if not (self._folder / "cluster.toml").exists():
                arguments += ["--kafka-port=0", "--rest-port=0", "--console-port=0"]
        started = self.launcher = kind(brokers=self._brokers, arguments=arguments, environment=self._environment)
        self.bootstrap, self.console_url = started.bootstrap_servers, started.console_url
        self.registry_url, self.data_dir = started.schema_registry_url, started.data_dir

    def stop(self) -> None:
        self.launcher.stop()

    def client_settings(self) -> dict[str, Any]:
        """The settings of librdkafka. In a secured cluster, they log in as admin."""
        if not self._secure:
            return {"bootstrap.servers": self.bootstrap}
        lines = (self.data_dir / "kcat.conf").read_text().splitlines()
        return dict(line.split("=", 1) for line in lines if "=" in line and not line.startswith("#"))

    def admin(self) -> AdminClient:
        return AdminClient(self.client_settings())

    def producer(self, settings: Mapping[str, Any] | None = None) -> Producer:
        return Producer({**self.client_settings(), "enable.idempotence": True, "log_level": 2, **(settings or {})})

    def registry(self) -> SchemaRegistryClient:
        settings = {"url": self.registry_url}
        if self._secure:
            login = self.client_settings()
            settings["ssl.ca.location"] = login["ssl.ca.location"]
            settings["basic.auth.user.info"] = f"{login['sasl.username']}:{login['sasl.password']}"
        return SchemaRegistryClient(settings)

    def create_topics(self, names: Sequence[str], partitions: int = 1, config: Mapping[str, str] | None = None) -> None:
        """The topics keep their records for ever, unless `config` says otherwise."""
        admin = self.admin()
        topics = [NewTopic(name, partitions, config={"retention.ms": "-1", **(config or {})}) for name in names]
        for future in admin.create_topics(topics, operation_timeout=60, request_timeout=DEADLINE_SECONDS).values():
            future.result()

    def produce(self, topic: str, records: Sequence[bytes | None | Mapping[str, Any]]) -> None:
        """A record is a value, or the arguments of `Producer.produce`. The default partition is 0."""
        producer, errors = self.producer(), []
        for record in records:
            arguments = {"partition": 0, **(record if isinstance(record, Mapping) else {"value": record})}
            producer.produce(topic, on_delivery=lambda error, _: errors.append(error), **arguments)
        assert producer.flush(DEADLINE_SECONDS) == 0
        assert not any(errors), next(filter(None, errors))

    def group_offsets(self, group: str, topic: str, partitions: int = 1) -> list[TopicPartition]:
        consumer = Consumer({**self.client_settings(), "group.id": group})
        try:
            return consumer.committed([TopicPartition(topic, index) for index in range(partitions)], DEADLINE_SECONDS)
        finally:
            consumer.close()
