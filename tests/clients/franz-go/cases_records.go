// The cases of `answers` about writing, reading and deleting records.
package main

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// Attributes of a batch.
	gzipBatch, zstdBatch, appendTimeBatch, transactionalBatch, controlBatch = 1, 4, 0x08, 0x10, 0x20
	snappyBatch, lz4Batch                                                   = 2, 3

	batchHeaderSize = 61

	// No partition of a test gets to this leader epoch.
	futureEpoch = 1000
)

// write returns a produce request with acks=all for partition 0.
func write(topic topicRef, records any) with {
	return with{"Acks": -1, "Topics": in(topic, with{"Records": records})}
}

// reading returns a fetch request that does not wait.
func reading(topics ...any) with { return with{"MaxBytes": 1 << 20, "Topics": list(topics)} }

func from(offset int) with { return with{"FetchOffset": offset, "PartitionMaxBytes": 1 << 20} }

// filled creates a topic with offsets 0 to 3 in partition 0: a batch of two records, and two of one.
func (s *session) filled(name string, configs ...any) topicRef {
	topic := s.topic(name, configs...)
	s.prepare(kmsg.Produce, write(topic, s.batch(nil, with{"Value": "a"}, with{"Value": "b"})))
	s.prepare(kmsg.Produce, write(topic, s.batchOf(2)))
	s.prepare(kmsg.Produce, write(topic, s.batchOf(3)))
	return topic
}

func (s *session) produceCases(version int16) {
	if version < firstProduce {
		return
	}
	topic := s.topic("written", config("max.message.bytes", "1000"), config("cleanup.policy", "compact"))
	one := with{"Value": "v"}
	valid := s.batch(nil, one)
	try := func(label string, records any) { s.try(label, kmsg.Produce, write(topic, records)) }
	to := func(label string, topics ...any) {
		s.try(label, kmsg.Produce, with{"Acks": -1, "Topics": list(topics)})
	}
	on := func(partition int) with { return with{"Partition": partition, "Records": valid} }
	to("unknown topic", in(unknown, on(0)))
	to("empty name", in(topicRef{}, on(0)))
	to("unknown partition", in(topic, on(9)))
	to("negative partition", in(topic, on(-1)))
	to("one good, one bad", in(topic, on(1), on(9)), in(unknown, on(0)))
	internal := s.metadataAt(s.bootstrap, with{"Topic": offsetsTopic})
	to("internal topic", in(topicRef{offsetsTopic, firstOf[[16]byte](internal, "TopicID")}, on(0)))
	s.try("acks=2", kmsg.Produce, write(topic, valid).and(with{"Acks": 2}))
	// There is no case of null records, which Kafka never answers.
	try("no batch", []byte{})
	try("half a batch", valid[:len(valid)-3])
	try("two batches", slices.Concat(valid, valid))
	try("wrong checksum", slices.Concat(valid[:len(valid)-2], []byte{'w', 0}))
	try("magic 1", s.batch(with{"Magic": 1}, one))
	try("magic 3", s.batch(with{"Magic": 3}, one))
	try("no records", s.batch(nil))
	try("too few records", s.batch(with{"NumRecords": 2, "LastOffsetDelta": 1}, one))
	try("too many records", s.batch(with{"NumRecords": 1, "LastOffsetDelta": 0}, one, one))
	try("wrong last offset", s.batch(with{"LastOffsetDelta": 5}, one))
	try("first offset", s.batch(with{"FirstOffset": 5}, one))
	try("control batch", s.batch(with{"Attributes": controlBatch}, one))
	try("unknown compression", s.batch(with{"Attributes": 7}, one))
	try("broken gzip", s.batch(with{"Attributes": gzipBatch}, one))
	try("broken zstd", s.batch(with{"Attributes": zstdBatch}, one))
	try("large batch", s.batch(nil, with{"Value": strings.Repeat("v", 1000)}))
	try("no key", s.batch(nil, one, with{"Key": nil}))
	tomorrow := s.began.Add(24 * time.Hour).UnixMilli()
	try("future time", s.batch(with{"FirstTimestamp": tomorrow, "MaxTimestamp": tomorrow}, one))
	try("append time", s.batch(with{"Attributes": appendTimeBatch}, one))
	transactional := producedBy(chosenProducer, 0, 0).and(with{"Attributes": transactionalBatch})
	try("no transactional id", s.batch(transactional, one))
	try("negative sequence", s.batch(producedBy(chosenProducer, 0, -1), one))

	stamped := s.topic("stamped", config("message.timestamp.type", "LogAppendTime"))
	s.try("time of the broker", kmsg.Produce, write(stamped, valid))
	s.try("wrong largest time", kmsg.Produce,
		with{"Acks": -1, "Topics": in(topic, with{"Partition": 1, "Records": s.batch(with{"MaxTimestamp": 1}, one)})})
	s.try("stored batches", kmsg.Fetch, reading(in(stamped, from(0)), in(topic, from(0).and(with{"Partition": 1}))))
	numbered := write(stamped, s.batch(producedBy(chosenProducer, 0, 0), one))
	s.prepare(kmsg.Produce, numbered)
	s.try("time of the broker again", kmsg.Produce, numbered)
	s.try("acks=1", kmsg.Produce, write(stamped, valid).and(with{"Acks": 1}))
	s.compressionCases(valid[batchHeaderSize:])
}

// compressionCases sends one short record in forms that only some clients can read.
func (s *session) compressionCases(record []byte) {
	topic := s.topic("compressed")
	try := func(label string, codec int, parts ...[]byte) {
		fields := with{"Attributes": codec, "Records": slices.Concat(parts...)}
		s.try(label, kmsg.Produce, write(topic, s.batch(fields, with{})))
	}
	zeros := make([]byte, 8)
	var member bytes.Buffer
	zipper := gzip.NewWriter(&member)
	_, _ = zipper.Write(record)
	_ = zipper.Close()
	try("zeros after gzip", gzipBatch, member.Bytes(), zeros)

	// The block is stored as it is, and the end mark follows it.
	blocks := slices.Concat(binary.LittleEndian.AppendUint32(nil, uint32(len(record))|1<<31), record, zeros[:4])
	try("zeros after LZ4", lz4Batch, []byte("\x04\x22\x4d\x18\x60\x40\x82"), blocks, zeros)
	try("linked LZ4 blocks", lz4Batch, []byte("\x04\x22\x4d\x18\x40\x40\xc0"), blocks)

	// The block has its size in the framing, the size of its content, and one literal.
	header, size := []byte("\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01"), byte(len(record))
	try("header after snappy", snappyBatch, header, []byte{0, 0, 0, size + 2, size, (size - 1) << 2}, record, header)
}

func producedBy(producer int64, epoch int16, sequence int) with {
	return with{"ProducerID": producer, "ProducerEpoch": epoch, "FirstSequence": sequence}
}

func (s *session) sequenceCases(version int16) {
	if version < firstProduce {
		return
	}
	topic := s.topic("numbered")
	try := func(label string, producer int64, epoch int16, sequence int) {
		s.try(label, kmsg.Produce, write(topic, s.batch(producedBy(producer, epoch, sequence), with{"Value": "v"})))
	}
	for sequence := range 7 {
		try("next sequence", chosenProducer, 1, sequence)
	}
	try("last batch again", chosenProducer, 1, 6)
	try("recent batch again", chosenProducer, 1, 2)
	try("old batch again", chosenProducer, 1, 0)
	try("gap in the sequence", chosenProducer, 1, 9)
	try("old epoch", chosenProducer, 0, 7)
	try("new epoch with a later sequence", chosenProducer, 2, 7)
	try("new epoch", chosenProducer, 2, 0)
	s.try("idempotent producer", kmsg.DescribeProducers, with{"Topics": in(topic, 0)})
	try("new producer with a later sequence", chosenProducer+1, 0, 5)
}

func (s *session) fetchCases(version int16) {
	topic := s.filled("read")
	try := func(label string, topics ...any) { s.try(label, kmsg.Fetch, reading(topics...)) }
	try("no topics")
	try("unknown topic", in(unknown, from(0)))
	try("empty name", in(topicRef{}, from(0)))
	try("one good, one bad", in(topic, from(3), from(0).and(with{"Partition": 9})))
	try("empty partition", in(topic, from(0).and(with{"Partition": 1})))
	try("partition twice", in(topic, from(2), from(3)))
	try("middle of a batch", in(topic, from(1)))
	try("log end", in(topic, from(4)))
	try("past the log end", in(topic, from(5)))
	try("negative offset", in(topic, from(-1)))
	try("one byte of a partition", in(topic, from(0).and(with{"PartitionMaxBytes": 1})))
	try("a batch and a half", in(topic, from(0).and(with{"PartitionMaxBytes": 150})))
	try("future leader epoch", in(topic, from(3).and(with{"CurrentLeaderEpoch": futureEpoch})))
	s.try("one byte in all", kmsg.Fetch, reading(in(topic, from(0))).and(with{"MaxBytes": 1}))
	s.try("read committed", kmsg.Fetch, reading(in(topic, from(3))).and(with{"IsolationLevel": 1}))
	s.try("long poll", kmsg.Fetch, reading(in(topic, from(4))).and(with{"MinBytes": 1, "MaxWaitMillis": 20}))
	if version >= 7 {
		s.fetchSessionCases(topic)
	}
	s.prepare(kmsg.DeleteRecords, with{"Topics": in(topic, with{"Offset": 3})})
	try("below the log start", in(topic, from(2)))
}

func (s *session) fetchSessionCases(topic topicRef) {
	both := in(topic, from(3), from(0).and(with{"Partition": 1}))
	id := firstOf[int32](s.try("new session", kmsg.Fetch, reading(both).and(with{"SessionEpoch": 0})), "SessionID")
	try := func(label string, id int32, epoch int, fields with) {
		session := with{"SessionID": id, "SessionEpoch": epoch}
		s.try(label, kmsg.Fetch, reading(in(topic, from(4))).and(session).and(fields))
	}
	try("session without news", id, 1, nil)
	try("wrong session epoch", id, 7, nil)
	try("unknown session", id^1, 1, nil)
	s.prepare(kmsg.Produce, write(topic, s.batchOf(4)))
	try("session with news", id, 2, with{"ForgottenTopics": in(topic, 1)})
	try("end of a session", id, -1, nil)
	try("ended session", id, 3, nil)
}

func (s *session) lookUpCases(int16) {
	topic := s.filled("searched")
	try := func(label string, topics ...any) { s.try(label, kmsg.ListOffsets, with{"Topics": list(topics)}) }
	at := func(partition int, time int64) with { return with{"Partition": partition, "Timestamp": time} }
	try("no topics")
	try("unknown topic", in(unknown, at(0, timeLatest)))
	try("empty name", in(topicRef{}, at(0, timeLatest)))
	try("one good, one bad", in(topic, at(0, timeLatest), at(9, timeLatest)))
	try("partition twice", in(topic, at(0, timeLatest), at(0, timeEarliest)))
	try("future leader epoch", in(topic, at(0, timeLatest).and(with{"CurrentLeaderEpoch": futureEpoch})))
	// Each version has more of the negative times, and the last is in none.
	for time, label := range []string{"time 0", "latest", "earliest", "largest time", "earliest local", "latest tiered",
		"earliest to upload", "unknown special time"} {
		try(label, in(topic, at(0, int64(-time))))
		try(label+" of nothing", in(topic, at(1, int64(-time))))
	}

	end := func(label string, topics ...any) {
		s.try(label, kmsg.OffsetForLeaderEpoch, with{"ReplicaID": -1, "Topics": list(topics)})
	}
	epoch := firstOf[int32](s.metadataAt(s.bootstrap, with{"Topic": topic.name}), "LeaderEpoch")
	current := with{"LeaderEpoch": epoch}
	end("no topics")
	end("unknown topic", in(unknown, current))
	end("one good, one bad", in(topic, current, current.and(with{"Partition": 9})))
	end("partition twice", in(topic, current, current))
	end("no epoch", in(topic, with{"LeaderEpoch": -1}))
	end("future epoch", in(topic, with{"LeaderEpoch": futureEpoch}))
	end("future leader epoch", in(topic, current.and(with{"CurrentLeaderEpoch": futureEpoch})))
}

func (s *session) trimCases(int16) {
	topic := s.filled("trimmed")
	try := func(label string, topics ...any) { s.try(label, kmsg.DeleteRecords, with{"Topics": list(topics)}) }
	before := func(partition, offset int) with { return with{"Partition": partition, "Offset": offset} }
	try("no topics")
	try("unknown topic", in(unknown, before(0, 1)))
	try("empty name", in(topicRef{}, before(0, 1)))
	try("internal topic", in(topicRef{name: offsetsTopic}, before(0, 0)))
	try("compacted topic", in(s.filled("compacted", config("cleanup.policy", "compact")), before(0, 1)))
	try("past the log end", in(topic, before(0, 5)))
	try("negative offset", in(topic, before(0, -2)))
	try("one good, one bad", in(topic, before(0, 1), before(9, 1)))
	s.try("log start in a batch", kmsg.Fetch, reading(in(topic, from(1))))
	try("below the log start", in(topic, before(0, 0)))
	try("partition twice", in(topic, before(0, 3), before(0, 2)))
	try("all records", in(topic, before(0, -1)))
	try("empty partition", in(topic, before(1, -1)))
}
