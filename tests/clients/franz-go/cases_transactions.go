// The cases of `answers` about transactions.
package main

import "github.com/twmb/franz-go/pkg/kmsg"

// producer begins a transactional producer of this scenario and version, and returns the fields that name it. Its
// epoch is 1, so that there is an older one.
func (s *session) producer(name string) with {
	s.beginProducer(s.own(name))
	id, epoch := s.beginProducer(s.own(name))
	return with{"TransactionalID": s.own(name), "ProducerID": id, "ProducerEpoch": epoch}
}

// wrongProducers calls `try` with every way to misname a producer.
func (s *session) wrongProducers(producer with, try func(label string, producer with)) {
	try("unknown transactional id", producer.and(with{"TransactionalID": s.own("unknown")}))
	try("empty transactional id", producer.and(with{"TransactionalID": ""}))
	try("wrong producer id", producer.and(with{"ProducerID": chosenProducer}))
	try("old epoch", producer.and(with{"ProducerEpoch": 0}))
	try("future epoch", producer.and(with{"ProducerEpoch": 9}))
}

// adding returns a request to add partitions to a transaction, in the forms of all versions.
func adding(producer with, topics ...any) with {
	transaction := producer.and(with{"Topics": list(topics)})
	return transaction.and(with{"Transactions": transaction})
}

// transacted returns a produce request of one record in a transaction.
func (s *session) transacted(producer with, topic topicRef, sequence int) with {
	fields := with{
		"Attributes": transactionalBatch, "FirstSequence": sequence,
		"ProducerID": producer["ProducerID"], "ProducerEpoch": producer["ProducerEpoch"],
	}
	return write(topic, s.batch(fields, with{"Value": "v"})).and(with{"TransactionID": producer["TransactionalID"]})
}

func (s *session) describeProducer(label string, producer with) {
	s.try(label, kmsg.DescribeTransactions, with{"TransactionalIDs": producer["TransactionalID"]})
}

func (s *session) initCases(version int16) {
	producer := s.producer("begun")
	named := with{"TransactionalID": producer["TransactionalID"]}
	try := func(label string, fields with) kmsg.Response {
		return s.try(label, kmsg.InitProducerID, with{"TransactionTimeoutMillis": memberTimeoutMS}.and(fields))
	}
	try("empty transactional id", with{"TransactionalID": ""})
	try("no timeout", named.and(with{"TransactionTimeoutMillis": 0}))
	try("long timeout", named.and(with{"TransactionTimeoutMillis": 1 << 30}))
	if version >= 3 {
		try("id without an epoch", producer.and(with{"ProducerEpoch": -1}))
		try("epoch without an id", producer.and(with{"ProducerID": -1}))
		try("idempotent producer again", with{"ProducerID": chosenProducer, "ProducerEpoch": 3})
		try("idempotent id without an epoch", with{"ProducerID": chosenProducer})
		s.wrongProducers(producer, func(label string, producer with) { try(label, producer) })
		try("next epoch", producer)
		try("next epoch again", producer)
	}
	producer["ProducerEpoch"] = firstOf[int16](try("next producer", named), "ProducerEpoch")
	s.prepare(kmsg.AddPartitionsToTxn, adding(producer, in(s.mainTopic(), 1)))
	try("open transaction", named)
	s.describeProducer("after the next producer", producer)
}

func (s *session) addCases(version int16) {
	producer, topic := s.producer("adding"), s.mainTopic()
	add := func(label string, producer with, topics ...any) {
		s.try(label, kmsg.AddPartitionsToTxn, adding(producer, topics...))
	}
	s.wrongProducers(producer, func(label string, producer with) {
		add(label, producer, in(topic, 1))
		s.try(label, kmsg.AddOffsetsToTxn, producer.and(with{"Group": "group"}))
	})
	add("unknown topic", producer, in(unknown, 0))
	add("one good, one bad", producer, in(topic, 1, 9))
	s.describeProducer("after refused partitions", producer)
	add("partition twice", producer, in(topic, 1, 1))
	add("partition again", producer, in(topic, 1))
	add("no topics", producer)
	s.describeProducer("with a partition", producer)
	s.try("empty group id", kmsg.AddOffsetsToTxn, producer.and(with{"Group": ""}))
	if version >= 4 {
		verify := producer.and(with{"VerifyOnly": true, "Topics": in(topic, 1, 2)})
		s.try("verification", kmsg.AddPartitionsToTxn, with{"Transactions": verify})
	}
	s.prepare(kmsg.EndTxn, producer)
}

func (s *session) pendingOffsetCases(version int16) {
	producer, member, topic := s.producer("committing"), s.stable("stable"), s.mainTopic()
	group := member["Group"]
	try := func(label string, fields with) {
		valid := producer.and(with{"Group": group, "Topics": in(topic, with{"Offset": 7})})
		s.try(label, kmsg.TxnOffsetCommit, valid.and(fields))
	}
	fetch := func(label string) {
		request := s.request(kmsg.OffsetFetch, offsetsOf(group, in(topic, 0, 1)).and(with{"RequireStable": true}))
		response, err := s.deliver(request)
		s.record(label, response, err)
	}
	try("group that was not added", nil)
	s.prepare(kmsg.AddOffsetsToTxn, producer.and(with{"Group": group}))
	s.wrongProducers(producer, try)
	try("unknown topic", with{"Topics": in(unknown, 0)})
	try("one good, one bad", with{"Topics": in(topic, with{"Offset": 7}, 9)})
	try("no topics", with{"Topics": list{}})
	if version >= 3 {
		try("member", member)
		try("unknown member", member.and(with{"MemberID": unknownMember}))
		try("old generation", member.and(with{"Generation": 0}))
		try("instance of another member", member.and(with{"MemberID": unknownMember, "InstanceID": "instance"}))
		consumers, unknownGroup := s.group("consumers"), s.group("unknown")
		consumer, _ := s.assigned(kmsg.ConsumerGroupHeartbeat, s.newConsumer(consumers, topic.name))
		for _, other := range []string{consumers, unknownGroup} {
			s.prepare(kmsg.AddOffsetsToTxn, producer.and(with{"Group": other}))
		}
		try("consumer, future epoch", with{"Group": consumers, "MemberID": consumer["MemberID"], "Generation": 100})
		try("member of an unknown group", member.and(with{"Group": unknownGroup}))
	}
	fetch("open transaction")
	s.prepare(kmsg.EndTxn, producer.and(with{"Commit": true}))
	fetch("committed transaction")
}

func (s *session) endCases(int16) {
	commit, abort := with{"Commit": true}, with{"Commit": false}
	for _, c := range []struct {
		name        string
		same, other with
	}{{"commit", commit, abort}, {"abort", abort, commit}} {
		idle := s.producer("idle-" + c.name)
		s.try(c.name+" of nothing", kmsg.EndTxn, idle.and(c.same))
		s.describeProducer(c.name+" of nothing", idle)

		producer := s.producer(c.name)
		s.prepare(kmsg.AddPartitionsToTxn, adding(producer, in(s.mainTopic(), 1)))
		s.wrongProducers(producer, func(label string, producer with) {
			s.try(label, kmsg.EndTxn, producer.and(c.same))
		})
		s.try(c.name, kmsg.EndTxn, producer.and(c.same))
		s.try(c.name+" again", kmsg.EndTxn, producer.and(c.same))
		s.try("the opposite after "+c.name, kmsg.EndTxn, producer.and(c.other))
		s.describeProducer("after "+c.name, producer)
	}
}

// isolationCases writes a transaction, and reads it while it is open and after its abort.
func (s *session) isolationCases(version int16) {
	if version < firstProduce {
		return
	}
	producer, topic := s.producer("writing"), s.topic("transacted")
	look := func(label string) {
		for level, name := range []string{", uncommitted", ", committed"} {
			isolation := with{"IsolationLevel": level}
			s.try(label+name, kmsg.Fetch, reading(in(topic, from(0))).and(isolation))
			s.try(label+name, kmsg.ListOffsets, isolation.and(with{"Topics": in(topic, with{"Timestamp": timeLatest})}))
		}
		s.try(label, kmsg.DescribeProducers, with{"Topics": in(topic, 0)})
	}
	s.try("partition that was not added", kmsg.Produce, s.transacted(producer, topic, 0))
	s.prepare(kmsg.AddPartitionsToTxn, adding(producer, in(topic, 0)))
	s.try("added partition", kmsg.Produce, s.transacted(producer, topic, 0))
	s.try("old epoch in a transaction", kmsg.Produce, s.transacted(producer.and(with{"ProducerEpoch": 0}), topic, 1))
	outside := producedBy(producer["ProducerID"].(int64), 1, 1)
	s.try("outside its transaction", kmsg.Produce, write(topic, s.batch(outside, with{"Value": "v"})))
	s.prepare(kmsg.Produce, write(topic, s.batchOf(1)))
	look("open transaction")
	s.prepare(kmsg.EndTxn, producer)
	look("aborted transaction")
	s.try("ended transaction", kmsg.Produce, s.transacted(producer, topic, 1))
	s.wrongProducers(s.producer("misnamed"), func(label string, producer with) {
		s.try(label, kmsg.Produce, s.transacted(producer, topic, 0))
	})
}

func (s *session) inspectCases(int16) {
	open, topic := s.producer("open"), s.topic("marked")
	s.producer("idle")
	s.prepare(kmsg.Produce, s.transacted(open, topic, 0))
	s.tryAll("no filter", kmsg.ListTransactions, nil)
	s.tryAll("state", kmsg.ListTransactions, with{"StateFilters": "Empty"})
	s.tryAll("unknown state", kmsg.ListTransactions, with{"StateFilters": "ongoing"})
	s.tryAll("producer", kmsg.ListTransactions, with{"ProducerIDFilters": open["ProducerID"]})
	s.tryAll("duration", kmsg.ListTransactions, with{"DurationFilterMillis": 3_600_000})
	s.tryAll("pattern", kmsg.ListTransactions, with{"TransactionalIDPattern": "op.*"})
	s.tryAll("pattern of a part", kmsg.ListTransactions, with{"TransactionalIDPattern": "op"})
	s.tryAll("empty pattern", kmsg.ListTransactions, with{"TransactionalIDPattern": ""})
	s.tryAll("broken pattern", kmsg.ListTransactions, with{"TransactionalIDPattern": "("})

	describe := func(label string, ids ...any) {
		s.try(label, kmsg.DescribeTransactions, with{"TransactionalIDs": list(ids)})
	}
	describe("no ids")
	describe("empty transactional id", "")
	describe("unknown transactional id", s.own("unknown"))
	describe("id twice", open["TransactionalID"], open["TransactionalID"])
	s.try("unknown topic", kmsg.DescribeProducers, with{"Topics": in(unknown, 0)})
	s.try("empty name", kmsg.DescribeProducers, with{"Topics": in(topicRef{}, 0)})
	s.try("one good, one bad", kmsg.DescribeProducers, with{"Topics": in(topic, 1, 9)})

	mark := func(label string, fields with) {
		marker := with{"ProducerID": chosenProducer, "ProducerEpoch": 5, "CoordinatorEpoch": 5, "Topics": in(topic, 1)}
		s.try(label, kmsg.WriteTxnMarkers, with{"Markers": marker.and(fields)})
	}
	mark("unknown topic", with{"Topics": in(unknown, 0)})
	mark("one good, one bad", with{"Topics": in(topic, 1, 9)})
	mark("old epoch", with{"ProducerEpoch": 4})
	mark("old coordinator", with{"CoordinatorEpoch": 4})
	mark("commit", with{"Committed": true})
	s.try("markers", kmsg.Fetch, reading(in(topic, from(0).and(with{"Partition": 1}))).and(with{"IsolationLevel": 1}))
	s.prepare(kmsg.EndTxn, open)
}
