// The scenarios of `versions` about groups whose coordinator assigns the partitions: consumer groups of KIP-848 and
// share groups.
package main

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	leaveEpoch = -1
	// The last request of a share session has this epoch.
	closeEpoch = -1

	acceptRecord, releaseRecord, rejectRecord, renewRecord = 1, 2, 3, 4
)

// call sends a request in the version that is being played, and expects no error in the response.
func (s *session) call(key kmsg.Key, fields with) kmsg.Response {
	response := ask[kmsg.Response](s, s.request(key, fields), s.version)
	expect(s, response, "first error code", firstOf[int16](response, "ErrorCode"), 0)
	return response
}

// memberID returns an id for a member to bring along. Those of share groups must be UUIDs in Kafka's format.
func (s *session) memberID() string {
	s.members++
	id := fmt.Sprintf("member%015dA", s.members)
	if s.transcript != nil {
		s.alias("member", id)
	}
	return id
}

// newConsumer returns the first heartbeat of a member.
func (s *session) newConsumer(group string, topics ...any) with {
	return with{
		"Group": group, "MemberID": s.memberID(), "MemberEpoch": 0, "RebalanceTimeoutMillis": memberTimeoutMS,
		"SubscribedTopicNames": list(topics), "Topics": list{},
	}
}

// assigned sends heartbeats, beginning with `first`, until the member has partitions. It returns the fields that name
// the member in further heartbeats, and the partitions. These requests do not count as called.
func (s *session) assigned(key kmsg.Key, first with) (member with, partitions []int32) {
	member = with{}
	for _, name := range []string{"Group", "GroupID", "MemberID"} {
		if first[name] != nil {
			member[name] = first[name]
		}
	}
	heartbeat := first
	s.await("an assignment", func() bool {
		response := s.prepare(key, heartbeat)
		member["MemberEpoch"] = firstOf[int32](response, "MemberEpoch")
		heartbeat, partitions = member, valuesOf[int32](response, "Partitions")
		return len(partitions) > 0 || !succeeded(response)
	})
	return member, partitions
}

// consumerLife lets a member join, take its partitions and leave, and describes the group in between.
func (s *session) consumerLife(int16) {
	group, topic := s.group("consumers"), s.topic("subscribed")
	member, partitions := s.assigned(kmsg.ConsumerGroupHeartbeat, s.newConsumer(group, topic.name))
	owned := list{}
	for _, partition := range partitions {
		owned = append(owned, partition)
	}
	beat := s.call(kmsg.ConsumerGroupHeartbeat, member.and(with{"Topics": in(topic, owned...)}))
	expect[any](s, beat, "epoch", firstOf[int32](beat, "MemberEpoch"), member["MemberEpoch"])
	expect(s, beat, "has an interval", firstOf[int32](beat, "HeartbeatIntervalMillis") > 0, true)

	described := s.call(kmsg.ConsumerGroupDescribe, with{"Groups": group, "IncludeAuthorizedOperations": true})
	s.checkMember(described, member, topic)
	left := s.call(kmsg.ConsumerGroupHeartbeat, member.and(with{"MemberEpoch": leaveEpoch}))
	expect(s, left, "epoch", firstOf[int32](left, "MemberEpoch"), leaveEpoch)
	described = s.call(kmsg.ConsumerGroupDescribe, with{"Groups": group})
	expect(s, described, "state", firstOf[string](described, "State"), "Empty")
	expect(s, described, "epoch of the assignment", firstOf[int32](described, "AssignmentEpoch"),
		firstOf[int32](described, "Epoch"))
}

// checkMember expects the description of a stable group whose only member reads `topic`.
func (s *session) checkMember(described kmsg.Response, member with, topic topicRef) {
	expect(s, described, "state", firstOf[string](described, "State"), "Stable")
	expect[any](s, described, "member", firstOf[string](described, "MemberID"), member["MemberID"])
	expect(s, described, "client", firstOf[string](described, "ClientID"), versionsClientID)
	expect(s, described, "assigned topic", firstOf[string](described, "Topic"), topic.name)
	expect(s, described, "its id", firstOf[[16]byte](described, "TopicID"), topic.id)
}

// sharing returns the first heartbeat of a member of a share group.
func (s *session) sharing(group string, topics ...any) with {
	return with{"GroupID": group, "MemberID": s.memberID(), "MemberEpoch": 0, "SubscribedTopicNames": list(topics)}
}

// shareGroup creates a share group with one member, which reads `topic` from its start.
func (s *session) shareGroup(name string, topic topicRef) (member with) {
	group := s.group(name)
	earliest := resource(groupKind, group).and(with{"Configs": config("share.auto.offset.reset", "earliest")})
	s.prepare(kmsg.IncrementalAlterConfigs, with{"Resources": earliest})
	member, _ = s.assigned(kmsg.ShareGroupHeartbeat, s.sharing(group, topic.name))
	return member
}

// inSession returns the fields that name the share session of a member.
func inSession(member with, epoch int) with {
	return with{"GroupID": member["GroupID"], "MemberID": member["MemberID"], "ShareSessionEpoch": epoch}
}

// acquiring returns a request for the records of partition 0 that waits this long.
func acquiring(topic topicRef, waitMS int) with {
	return with{"MaxWaitMillis": waitMS, "MinBytes": 1, "MaxBytes": 1 << 20, "MaxRecords": 100, "BatchSize": 100,
		"Topics": in(topic, 0)}
}

// acknowledging returns the acknowledgement of offsets of partition 0.
func acknowledging(topic topicRef, first, last int, types ...any) with {
	batch := with{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": list(types)}
	return with{"Topics": in(topic, with{"AcknowledgementBatches": batch})}
}

// shareLife lets a member acquire four records, accept three of them and leave.
func (s *session) shareLife(int16) {
	topic := s.filled("queue")
	member := s.shareGroup("workers", topic)
	beat := s.call(kmsg.ShareGroupHeartbeat, member)
	expect[any](s, beat, "epoch", firstOf[int32](beat, "MemberEpoch"), member["MemberEpoch"])
	described := s.call(kmsg.ShareGroupDescribe, with{"GroupIDs": member["GroupID"], "IncludeAuthorizedOperations": true})
	s.checkMember(described, member, topic)

	fetched := s.call(kmsg.ShareFetch, inSession(member, 0).and(acquiring(topic, 100)).and(with{"MaxBytes": 0}))
	expect(s, fetched, "ranges within 0 bytes", len(valuesOf[int64](fetched, "LastOffset")), 0)
	fetched = s.call(kmsg.ShareFetch, inSession(member, 1).and(acquiring(topic, 20_000)))
	expect(s, fetched, "last acquired offset", slices.Max(append(valuesOf[int64](fetched, "LastOffset"), -1)), 3)
	expect(s, fetched, "delivery count", firstOf[int16](fetched, "DeliveryCount"), 1)
	types := list{acceptRecord, acceptRecord, rejectRecord, releaseRecord}
	s.call(kmsg.ShareAcknowledge, inSession(member, 2).and(acknowledging(topic, 0, 3, types...)))
	fetched = s.call(kmsg.ShareFetch, inSession(member, 3).and(acquiring(topic, 20_000)))
	expect(s, fetched, "released offset", firstOf[int64](fetched, "FirstOffset"), 3)
	expect(s, fetched, "delivery count", firstOf[int16](fetched, "DeliveryCount"), 2)
	s.call(kmsg.ShareAcknowledge, inSession(member, closeEpoch).and(acknowledging(topic, 3, 3, acceptRecord)))
	left := s.call(kmsg.ShareGroupHeartbeat, member.and(with{"MemberEpoch": leaveEpoch}))
	expect(s, left, "epoch", firstOf[int32](left, "MemberEpoch"), leaveEpoch)
}

// shareOffsets sets the start offset of a share group without members, reads it and deletes it.
func (s *session) shareOffsets(version int16) {
	group, topic := s.group("idle"), s.filled("queue")
	s.call(kmsg.AlterShareGroupOffsets, with{"GroupID": group, "Topics": in(topic, with{"StartOffset": 1})})
	describe := with{"Groups": with{"GroupID": group, "Topics": in(topic, 0)}}
	described := s.call(kmsg.DescribeShareGroupOffsets, describe)
	expect(s, described, "start offset", firstOf[int64](described, "StartOffset"), 1)
	expect(s, described, "topic id", firstOf[[16]byte](described, "TopicID"), topic.id)
	if version >= 1 {
		expect(s, described, "lag", firstOf[int64](described, "Lag"), 3)
	}
	s.call(kmsg.DeleteShareGroupOffsets, with{"GroupID": group, "Topics": with{"Topic": topic}})
	described = s.call(kmsg.DescribeShareGroupOffsets, describe)
	expect(s, described, "start offset", firstOf[int64](described, "StartOffset"), -1)
}
