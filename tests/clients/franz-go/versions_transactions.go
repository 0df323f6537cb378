// The scenarios of `versions` about transactions. Each version uses a transactional id of its own.
package main

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	concurrentTransactions int16 = 51
	illegalGeneration      int16 = 22
	invalidUpdateVersion   int16 = 95
	transactionKeyType     int8  = 1
	// Other scenarios count the records of partition 0.
	transactionPartition int32 = 2
	// Clusters of tests give out no id from this one to its double: Apache Kafka stays below, and Chronik above.
	chosenProducer     int64 = 1_000_000
	transactionFeature       = "transaction.version"
	ongoing                  = "Ongoing"
)

// beginProducer gives a transactional id to a producer, as soon as the id has a coordinator. These requests do not
// count as called.
func (s *session) beginProducer(id string) (int64, int16) {
	fields := with{"TransactionalID": id, "TransactionTimeoutMillis": memberTimeoutMS}
	begun := s.awaitAnswer(transactionKeyType, id, kmsg.InitProducerID, fields).(*kmsg.InitProducerIDResponse)
	if s.transcript != nil {
		s.alias("producer", begun.ProducerID)
	}
	return begun.ProducerID, begun.ProducerEpoch
}

// comesLater reports whether clients repeat a request after this error.
func comesLater(code int16) bool {
	switch code {
	case coordinatorLoading, coordinatorNotAvailable, notCoordinator, concurrentTransactions:
		return true
	}
	return false
}

// transaction adds a partition and offsets to a transaction, looks at it in every way, and commits it.
func (s *session) transaction(version int16) {
	id, group := fmt.Sprintf("transaction-%d", version), fmt.Sprintf("transaction-group-%d", version)
	s.awaitCoordinator(group)
	producer, epoch := s.beginProducer(id)
	s.addPartitions(id, producer, epoch, version)

	offsets := kmsg.NewPtrAddOffsetsToTxnRequest()
	offsets.TransactionalID, offsets.Group = id, group
	offsets.ProducerID, offsets.ProducerEpoch = producer, epoch
	added := ask[*kmsg.AddOffsetsToTxnResponse](s, offsets, version)
	expect(s, added, "error code", added.ErrorCode, 0)
	s.commitInTransaction(id, group, producer, epoch, version)
	s.describeTransaction(id, producer, version)

	end := kmsg.NewPtrEndTxnRequest()
	end.TransactionalID, end.Commit = id, true
	end.ProducerID, end.ProducerEpoch = producer, epoch
	ended := ask[*kmsg.EndTxnResponse](s, end, version)
	expect(s, ended, "error code", ended.ErrorCode, 0)
	if ended.Version >= 5 {
		expect(s, ended, "producer id", ended.ProducerID, producer)
		expect(s, ended, "next epoch", ended.ProducerEpoch, epoch+1)
	}
}

func (s *session) addPartitions(id string, producer int64, epoch, version int16) {
	request := kmsg.NewPtrAddPartitionsToTxnRequest()
	request.TransactionalID, request.ProducerID, request.ProducerEpoch = id, producer, epoch
	topic := kmsg.NewAddPartitionsToTxnRequestTopic()
	topic.Topic, topic.Partitions = mainTopic, []int32{transactionPartition}
	request.Topics = append(request.Topics, topic)
	// Versions for brokers name several transactions.
	transaction := kmsg.NewAddPartitionsToTxnRequestTransaction()
	transaction.TransactionalID, transaction.ProducerID, transaction.ProducerEpoch = id, producer, epoch
	named := kmsg.NewAddPartitionsToTxnRequestTransactionTopic()
	named.Topic, named.Partitions = mainTopic, []int32{transactionPartition}
	transaction.Topics = append(transaction.Topics, named)
	request.Transactions = append(request.Transactions, transaction)

	response := ask[*kmsg.AddPartitionsToTxnResponse](s, request, version)
	var codes []int16
	for _, topic := range response.Topics {
		expect(s, response, "topic", topic.Topic, mainTopic)
		for _, told := range topic.Partitions {
			expect(s, response, "partition", told.Partition, transactionPartition)
			codes = append(codes, told.ErrorCode)
		}
	}
	for _, transaction := range response.Transactions {
		expect(s, response, "transactional id", transaction.TransactionalID, id)
		for _, topic := range transaction.Topics {
			for _, told := range topic.Partitions {
				codes = append(codes, told.ErrorCode)
			}
		}
	}
	expect(s, response, "error codes", fmt.Sprint(codes), "[0]")
}

func (s *session) commitInTransaction(id, group string, producer int64, epoch, version int16) {
	request := kmsg.NewPtrTxnOffsetCommitRequest()
	request.TransactionalID, request.Group = id, group
	request.ProducerID, request.ProducerEpoch = producer, epoch
	topic := kmsg.NewTxnOffsetCommitRequestTopic()
	topic.Topic, topic.TopicID = mainTopic, s.topicID
	partition := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	partition.Partition, partition.Offset = 1, 7
	topic.Partitions = append(topic.Partitions, partition)
	request.Topics = append(request.Topics, topic)
	if version >= 3 {
		request.Generation = 5
		refused := ask[*kmsg.TxnOffsetCommitResponse](s, request, version)
		expected := illegalGeneration
		if version >= 6 {
			expected = groupIDNotFound
		}
		expect(s, refused, "error for a member of an unknown group", slices.Contains(errorCodes(refused), expected), true)
	}
	request.Generation = -1
	response := ask[*kmsg.TxnOffsetCommitResponse](s, request, version)
	expect(s, response, "number of topics", len(response.Topics), 1)
	for _, topic := range response.Topics {
		if version >= 6 {
			expect(s, response, "topic id", topic.TopicID, s.topicID)
		} else {
			expect(s, response, "topic", topic.Topic, mainTopic)
		}
		expect(s, response, "number of partitions", len(topic.Partitions), 1)
		for _, told := range topic.Partitions {
			expect(s, response, "partition", told.Partition, 1)
			expect(s, response, "error code", told.ErrorCode, 0)
		}
	}
}

func (s *session) describeTransaction(id string, producer int64, version int16) {
	describe := kmsg.NewPtrDescribeTransactionsRequest()
	describe.TransactionalIDs = []string{id}
	described := ask[*kmsg.DescribeTransactionsResponse](s, describe, version)
	expect(s, described, "number of transactions", len(described.TransactionStates), 1)
	for _, told := range described.TransactionStates {
		expect(s, described, "error code", told.ErrorCode, 0)
		expect(s, described, "state", told.State, ongoing)
		expect(s, described, "producer id", told.ProducerID, producer)
		// That of the records, and that of the offsets.
		expect(s, described, "number of topics", len(told.Topics), 2)
	}
	list := kmsg.NewPtrListTransactionsRequest()
	list.StateFilters, list.ProducerIDFilters = []string{ongoing}, []int64{producer}
	list.TransactionalIDPattern = kmsg.StringPtr(id)
	listed := askAll[*kmsg.ListTransactionsResponse](s, list, version)
	expect(s, listed, "error code", listed.ErrorCode, 0)
	expect(s, listed, "number of brokers that list it", len(listed.TransactionStates), 1)
}

// writeMarkers ends a transaction of a producer that the partition does not know, which succeeds. Then it is known.
func (s *session) writeMarkers(version int16) {
	producer := chosenProducer + int64(version)
	request := kmsg.NewPtrWriteTxnMarkersRequest()
	marker := kmsg.NewWriteTxnMarkersRequestMarker()
	marker.ProducerID, marker.ProducerEpoch = producer, 3
	topic := kmsg.NewWriteTxnMarkersRequestMarkerTopic()
	topic.Topic, topic.Partitions = mainTopic, []int32{transactionPartition}
	marker.Topics = append(marker.Topics, topic)
	request.Markers = append(request.Markers, marker)
	response := ask[*kmsg.WriteTxnMarkersResponse](s, request, version)
	expect(s, response, "number of markers", len(response.Markers), 1)
	for _, marker := range response.Markers {
		expect(s, response, "producer id", marker.ProducerID, producer)
		for _, topic := range marker.Topics {
			for _, told := range topic.Partitions {
				expect(s, response, "error code", told.ErrorCode, 0)
			}
		}
	}
	describe := kmsg.NewPtrDescribeProducersRequest()
	asked := kmsg.NewDescribeProducersRequestTopic()
	asked.Topic, asked.Partitions = mainTopic, []int32{transactionPartition}
	describe.Topics = append(describe.Topics, asked)
	described := ask[*kmsg.DescribeProducersResponse](s, describe, version)
	found := false
	for _, topic := range described.Topics {
		for _, told := range topic.Partitions {
			expect(s, described, "error code", told.ErrorCode, 0)
			for _, one := range told.ActiveProducers {
				if one.ProducerID == producer {
					found = true
					expect(s, described, "producer epoch", one.ProducerEpoch, 3)
					expect(s, described, "start of the transaction", one.CurrentTxnStartOffset, -1)
				}
			}
		}
	}
	expect(s, described, "contains the producer", found, true)
}

// updateFeatures asks for the level that transactions have, and for one that they cannot get.
func (s *session) updateFeatures(version int16) {
	for _, c := range [][2]int16{{2, 0}, {1, invalidUpdateVersion}} {
		level, expected := c[0], c[1]
		request := kmsg.NewPtrUpdateFeaturesRequest()
		update := kmsg.NewUpdateFeaturesRequestFeatureUpdate()
		update.Feature, update.MaxVersionLevel, update.UpgradeType = transactionFeature, level, 1
		request.FeatureUpdates = append(request.FeatureUpdates, update)
		response := ask[*kmsg.UpdateFeaturesResponse](s, request, version)
		expect(s, response, fmt.Sprintf("error code for level %d", level), response.ErrorCode, expected)
	}
}
