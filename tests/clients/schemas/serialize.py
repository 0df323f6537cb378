"""Serializes records with Confluent's serializers, which register their schemas at the URL in the first argument.

Prints JSON: each record with the value that it should decode to, and the registry's answers that decoding needs.
recorded.json is its output with the registry of tests/tests/long/schemas.rs.
"""

import base64
import importlib
import json
import subprocess
import sys
import sysconfig
import tempfile
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from datetime import UTC, date, datetime, time
from decimal import Decimal
from pathlib import Path
from types import ModuleType
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

# A serializer, its input, and what that should decode to.
Case = tuple[Any, Any, Any]


def record(name: str, **fields: object) -> str:
    listed = [{"name": field, "type": kind} for field, kind in fields.items()]
    return json.dumps({"type": "record", "name": name, "namespace": "shop", "fields": listed})


def avro_cases(registry: SchemaRegistryClient) -> Iterator[Case]:
    amount = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
    registry.register_schema("price", Schema(record("Price", amount=amount), "AVRO"))
    text = record(
        "Order",
        id="long",
        state={"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]},
        notes={"type": "array", "items": ["null", "string"]},
        rates={"type": "map", "values": "double"},
        price="shop.Price",
        token={"type": "fixed", "name": "Token", "size": 2},
    )
    schema = Schema(text, "AVRO", [SchemaReference("shop.Price", "price", 1)])
    plain = {"id": 2**63 - 1, "state": "PAID", "notes": [None, 'größer "<b>"'], "rates": {"tax": 0.19}}
    yield (
        AvroSerializer(registry, schema),
        plain | {"price": {"amount": Decimal("-1234.56")}, "token": b"\0\xff"},
        plain | {"price": {"amount": -1234.56}, "token": "AP8="},
    )
    yield AvroSerializer(registry, '"string"'), "order-7", "order-7"


def compiled(*files: str) -> ModuleType:
    """The module of the first file."""
    with tempfile.TemporaryDirectory() as folder:
        # Confluent's library has its decimal only in compiled form.
        decimal = importlib.import_module("confluent_kafka.schema_registry.confluent.type.decimal_pb2")
        sys.modules["confluent.type"] = sys.modules[decimal.__name__.rpartition(".")[0]]
        source = Path(folder, "confluent/type/decimal.proto")
        source.parent.mkdir(parents=True)
        source.write_text('syntax = "proto3"; package confluent.type; message Decimal {}')
        includes = [f"-I{path}" for path in [".", folder, sysconfig.get_path("purelib")]]
        protoc = [sys.executable, "-m", "grpc_tools.protoc", *includes, f"--python_out={folder}"]
        subprocess.run([*protoc, *files], cwd=Path(__file__).parent, check=True)
        sys.path.append(folder)
        return importlib.import_module(files[0].replace(".proto", "_pb2"))


def message(kind: Callable[[], object], fields: object) -> object:
    return importlib.import_module("google.protobuf.json_format").ParseDict(fields, kind())


def protobuf_cases(registry: SchemaRegistryClient) -> Iterator[Case]:
    shop = compiled("order.proto", "price.proto")
    line = {"item": "tea", "price": {"cents": -(2**63), "currency": "€"}}
    order = {
        "order_id": 2**64 - 1,
        "state": "PAID",
        "lines": [line],
        "changes": [-1, 300],
        "rates": {"tax": 0.19},
        "token": "AP8=",
        "urgent": False,
        "placed": "2026-01-02T03:04:05.678Z",
        "points": 2**53 + 1,
        "extra": {"list": [None, True, "text", 1.5]},
        "phone": 0,
    }
    for kind, fields in [(shop.Order, order), (shop.Order.Line, line), (shop.Empty, {})]:
        yield ProtobufSerializer(kind, registry), message(kind, fields), fields


def json_cases(registry: SchemaRegistryClient) -> Iterator[Case]:
    schema = {"title": "Order", "type": "object", "properties": {"id": {"type": "integer"}}}
    yield JSONSerializer(json.dumps(schema), registry), {"id": 2**53 + 1}, {"id": 2**53 + 1}


def event_cases(registry: SchemaRegistryClient) -> Iterator[Case]:
    """Unions of records, and logical types."""
    text = record(
        "Event",
        kind=[json.loads(record(name, id="int")) for name in ["Paid", "Refunded"]],
        day={"type": "int", "logicalType": "date"},
        hour={"type": "long", "logicalType": "time-micros"},
        at={"type": "long", "logicalType": "timestamp-millis"},
    )
    at = datetime(2026, 3, 4, 5, 6, 7, 890000, UTC)
    yield (
        AvroSerializer(registry, text),
        {"kind": ("shop.Refunded", {"id": 7}), "day": date(2026, 3, 4), "hour": time(12, 30, 0, 5), "at": at},
        {
            "kind": {"shop.Refunded": {"id": 7}},
            "day": "2026-03-04",
            "hour": "12:30:00.000005",
            "at": "2026-03-04T05:06:07.89Z",
        },
    )


def delivery_cases(registry: SchemaRegistryClient) -> Iterator[Case]:
    """Types for which the serializer registers no reference."""
    kind = compiled("delivery.proto").Delivery
    fields = {"day": "FRIDAY", "window": {"start_time": "2026-01-02T03:04:05Z"}}
    fee = {"value": "BNI=", "precision": 4, "scale": 2}
    yield ProtobufSerializer(kind, registry), message(kind, fields | {"fee": fee}), fields | {"fee": 12.34}


def answers_for(url: str, path: str) -> dict[str, Any]:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url + path) as response:
        answers = {path: json.load(response)}
    for reference in answers[path].get("references") or []:
        subject = urllib.parse.quote(reference["subject"], safe="")
        answers |= answers_for(url, f"/subjects/{subject}/versions/{reference['version']}?deleted=true")
    return answers


def main(url: str) -> None:
    registry = SchemaRegistryClient({"url": url, "timeout": 120})
    records: list[dict[str, Any]] = []
    answers: dict[str, Any] = {}
    plain = [("avro", avro_cases), ("protobuf", protobuf_cases), ("json", json_cases)]
    for name, cases in [*plain, ("avro", event_cases), ("protobuf", delivery_cases)]:
        for serializer, value, decoded in cases(registry):
            encoded = serializer(value, SerializationContext(f"topic-{len(records)}", MessageField.VALUE))
            records.append({"format": name, "base64": base64.b64encode(encoded).decode(), "decoded": decoded})
            if name == "protobuf":
                records[-1]["message"] = value.DESCRIPTOR.full_name
            answers |= answers_for(url, f"/schemas/ids/{int.from_bytes(encoded[1:5], 'big')}")
    print(json.dumps({"records": records, "answers": answers}, indent=1))


if __name__ == "__main__":
    main(sys.argv[1])
