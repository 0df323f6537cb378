"""Builds the records of batches in unusual forms, which no common client writes.

Usage: batch_forms.py

Prints a line of JSON for each form: its name, its codec's number, its bytes in hexadecimal, the values of its records,
and the clients that cannot read it. Those were found by giving each form to Java's client 4.3, librdkafka 2.16 and
franz-go 1.22, from Apache Kafka or from release 0.3.
"""

import json
import struct
import zlib

import cramjam
import lz4.block
import lz4.frame
import zstandard

NONE, GZIP, SNAPPY, LZ4, ZSTD = range(5)
ALL = "Java, librdkafka, franz-go"

SHORT = [f"value {number} " * 8 for number in range(20)]
# More than one block of any codec.
LONG = [f"{number:07} " * 100 for number in range(300)]
ZEROS = ["\0" * 300]


def varint(number: int) -> bytes:
    left = (number << 1) ^ (number >> 63)
    return padded(left, max(1, (left.bit_length() + 6) // 7))


def padded(bits: int, size: int) -> bytes:
    return bytes((bits >> 7 * at) & 0x7F | (0x80 if at < size - 1 else 0) for at in range(size))


def record(number: int, value: str, key: bytes = b"\x02k", time: bytes = b"\0", headers: bytes = b"\0") -> bytes:
    fields = b"\0" + time + varint(number) + key + varint(len(value)) + value.encode() + headers
    return varint(len(fields)) + fields


def plain(values: list[str]) -> bytes:
    return b"".join(record(number, value) for number, value in enumerate(values))


WHOLE = plain(SHORT)
FIRST, SECOND = WHOLE[:500], WHOLE[500:]


def form(name: str, codec: int, body: bytes, fails: str = "", values: list[str] = SHORT) -> None:
    print(json.dumps({"name": name, "codec": codec, "body": body.hex(), "values": values, "fails": fails}))


def member(content: bytes, flags: int = 0, fields: bytes = b"", history: bytes = b"") -> bytes:
    header = b"\x1f\x8b\x08" + bytes([flags]) + bytes(6) + fields
    if flags & 2:
        header += struct.pack("<H", zlib.crc32(header) & 0xFFFF)
    deflate = zlib.compressobj(wbits=-15, zdict=history)
    return header + deflate.compress(content) + deflate.flush() + struct.pack("<II", zlib.crc32(content), len(content))


def gzip_forms() -> None:
    form("gzip", GZIP, member(plain(LONG)), values=LONG)
    form("gzip with all fields", GZIP, member(WHOLE, 0x1F, b"\4\0ab\0\0" + b"n" * 511 + b"\0comment\0"))
    form("gzip with a long name", GZIP, member(WHOLE, 0x08, b"n" * 512 + b"\0"), "franz-go")
    form("gzip with a long comment", GZIP, member(WHOLE, 0x10, b"c" * 512 + b"\0"), "franz-go")
    form("gzip with a reserved flag", GZIP, member(WHOLE, 0x20), "librdkafka, franz-go")
    form("gzip in two members", GZIP, member(FIRST) + member(SECOND), "librdkafka")
    form("gzip after an empty member", GZIP, member(b"") + member(WHOLE), "librdkafka")
    form("gzip before zeros", GZIP, member(WHOLE) + bytes(8), "franz-go")
    form("gzip with a match before its start", GZIP, member(plain(ZEROS), history=bytes(1000)), ALL, ZEROS)


def snappy_forms() -> None:
    def block(content: bytes) -> bytes:
        raw = bytes(cramjam.snappy.compress_raw(content))
        return struct.pack(">I", len(raw)) + raw

    header = b"\x82SNAPPY\0" + struct.pack(">II", 1, 1)
    form("raw snappy", SNAPPY, block(plain(LONG))[4:], values=LONG)
    form("snappy with an empty block", SNAPPY, header + block(FIRST) + block(b"") + block(SECOND))
    form("snappy of version 0", SNAPPY, header[:8] + bytes(8) + block(WHOLE))
    form("snappy before a second header", SNAPPY, header + block(WHOLE) + header, "librdkafka, franz-go")
    form("snappy before two zeros", SNAPPY, header + block(WHOLE) + bytes(2), "librdkafka, franz-go")


def lz4_forms() -> None:
    def sized(block: bytes) -> bytes:
        return struct.pack("<I", len(block)) + block

    def block(content: bytes) -> bytes:
        return sized(lz4.block.compress(content, store_size=False))

    def sequence(literals: bytes, match_bytes: int = 0) -> bytes:
        """The match repeats the last byte."""

        def rest(length: int) -> bytes:
            return b"" if length < 15 else b"\xff" * ((length - 15) // 255) + bytes([(length - 15) % 255])

        token = min(len(literals), 15) << 4 | min(max(match_bytes - 4, 0), 15)
        match = b"\1\0" + rest(match_bytes - 4) if match_bytes else b""
        return bytes([token]) + rest(len(literals)) + literals + match

    def ending(values: list[str], match_bytes: int, literal_bytes: int) -> bytes:
        """A frame whose one block ends with such a match and so many literals."""
        content = plain(values)
        run = len(content) - 40 - match_bytes - literal_bytes
        sequences = sequence(content[:20], run) + sequence(content[20:40], match_bytes)
        return header + sized(sequences + sequence(content[-literal_bytes:])) + end

    header, end, empty_block = b"\x04\x22\x4d\x18\x60\x40\x82", bytes(4), b"\0\0\0\x80"
    checked = lz4.frame.compress(plain(LONG), block_linked=False, content_checksum=True, block_checksum=True)
    full_block = ["a" * (65536 - 12)]
    form("LZ4 with size and checksums", LZ4, checked, values=LONG)
    form("LZ4 with an empty last block", LZ4, header + block(WHOLE) + empty_block + end)
    form("LZ4 with a late match in a short block", LZ4, ending(["a" * 300], 4, 5), values=["a" * 300])
    form("LZ4 with the latest match in a full block", LZ4, ending(full_block, 7, 5), values=full_block)
    form("LZ4 with a later match in a full block", LZ4, ending(full_block, 6, 5), "Java, librdkafka", full_block)
    form("LZ4 with four last literals", LZ4, ending(full_block, 20, 4), "Java, librdkafka", full_block)
    form("LZ4 with a match in its last token", LZ4, header + sized(b"\x91" + plain(["v"])) + end, "franz-go", ["v"])
    form("LZ4 with linked blocks", LZ4, lz4.frame.compress(plain(LONG), block_linked=True), "Java", LONG)
    form("LZ4 in a legacy frame", LZ4, b"\x02\x21\x4c\x18" + block(WHOLE), "Java, librdkafka")
    form("LZ4 without its end mark", LZ4, header + block(WHOLE), ALL)
    form("LZ4 with an empty block as its end mark", LZ4, header + block(WHOLE) + empty_block, "franz-go")
    form("LZ4 with an empty block within", LZ4, header + block(FIRST) + sized(b"\0") + block(SECOND) + end, "Java")
    form("LZ4 before an empty frame", LZ4, header + block(WHOLE) + end + header + end, "librdkafka")
    form("LZ4 before four zeros", LZ4, header + block(WHOLE) + end + bytes(4), "librdkafka, franz-go")


def zstd_forms() -> None:
    def frame(window_log: int, size: int, *blocks: bytes) -> bytes:
        out = b"\x28\xb5\x2f\xfd\x80" + bytes([window_log - 10 << 3]) + struct.pack("<I", size)
        for number, block in enumerate(blocks, 1):
            out += struct.pack("<I", len(block) << 3 | (number == len(blocks)))[:3] + block
        return out

    checked = zstandard.ZstdCompressor(write_checksum=True, write_content_size=False)
    skippable = b"\x50\x2a\x4d\x18\4\0\0\0skip"
    form("zstd with a checksum and no size", ZSTD, checked.compress(plain(LONG)), values=LONG)
    form("zstd in several frames", ZSTD, skippable + zstandard.compress(FIRST) + zstandard.compress(SECOND) + skippable)
    form("zstd with the largest window and empty blocks", ZSTD, frame(27, len(WHOLE), b"", WHOLE, b""))
    form("zstd with a window of 2 GiB", ZSTD, frame(31, len(WHOLE), WHOLE), "franz-go")
    form("zstd with a block beyond its window", ZSTD, frame(10, len(WHOLE), WHOLE), "franz-go")
    form("zstd with less than its size", ZSTD, frame(21, 100_000, WHOLE, b""), "librdkafka, franz-go")


def record_forms() -> None:
    def one(name: str, fields: bytes, fails: str = "") -> None:
        form(name, NONE, fields, fails, ["v"])

    one("padded numbers", record(0, "v", key=padded(2, 5) + b"k", time=padded(0, 10)))
    one("a header without a name or value", record(0, "v", headers=b"\2\0\1"))
    one("a header's name that is not ASCII", record(0, "v", headers=b"\2\4\xc3\xa4\1"))
    one("a header's name that is not UTF-8", record(0, "v", headers=b"\2\2\xff\1"), "confluent-kafka")
    one("a key of length -2", record(0, "v", key=varint(-2)), "librdkafka")
    one("a length of 35 bits", record(0, "v", key=padded(2**34 + 1, 5)), "franz-go")
    one("a time of 66 bits", record(0, "v", time=padded(2**65, 10)), "franz-go")


if __name__ == "__main__":
    for forms in (gzip_forms, snappy_forms, lz4_forms, zstd_forms, record_forms):
        forms()
