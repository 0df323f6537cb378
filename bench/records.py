"""The shape of a load of records."""

from typing import NamedTuple


class Load(NamedTuple):
    """The flags of `load records`."""

    records: int
    size: int = 1024
    partitions: int = 12
    producers: int = 1
    groups: int = 0
    rate: int = 0
    linger: str = "5ms"
    in_flight: int = 20_000
    compression: str = "none"


def scale(load: Load, factor: float) -> Load:
    return load._replace(records=max(load.producers, round(load.records * factor)))
