// Sends the requests of a session. `versions` uses one endpoint and never waits, since any gateway serves any request
// and reads its own writes. A recording session must also work with Apache Kafka, so it acts like a client: it finds
// leaders and coordinators, retries coordinator errors, and waits until changes have propagated.
package main

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	barrierTopic = "barrier"
	// An error that clients repeat a request for is the answer if it lasts this long.
	patience = 10 * time.Second
)

var (
	forLeaders = apis{kmsg.Produce, kmsg.Fetch, kmsg.ListOffsets, kmsg.OffsetForLeaderEpoch, kmsg.DeleteRecords,
		kmsg.DescribeProducers, kmsg.WriteTxnMarkers, kmsg.ShareFetch, kmsg.ShareAcknowledge}
	changeMetadata = apis{kmsg.CreateTopics, kmsg.DeleteTopics, kmsg.CreatePartitions, kmsg.AlterConfigs,
		kmsg.IncrementalAlterConfigs, kmsg.AlterPartitionAssignments, kmsg.CreateACLs, kmsg.DeleteACLs,
		kmsg.AlterUserSCRAMCredentials, kmsg.AlterClientQuotas}
	endTransactions = apis{kmsg.EndTxn, kmsg.InitProducerID}
)

func (s *session) deliver(request kmsg.Request) (response kmsg.Response, err error) {
	if s.transcript != nil {
		return s.deliverAs(loginOfEnvironment(), request)
	}
	// A coordinator may move to its preferred leader at any time.
	isMoving := func(code int16) bool { return code == coordinatorLoading || code == notCoordinator }
	address := s.bootstrap
	if request.Key() == kmsg.DescribeLogDirs.Int16() {
		address = s.firstBrokerAddress()
	}
	until(time.Now().Add(patience), func() bool {
		response, err = s.exchange(address, request)
		return err != nil || !slices.ContainsFunc(errorCodes(response), isMoving)
	})
	return response, err
}

// deliverAs sends only the request itself as this user. The user of the environment finds the broker, and waits.
func (s *session) deliverAs(user login, request kmsg.Request) (response kmsg.Response, err error) {
	until(time.Now().Add(patience), func() bool {
		response, err = s.exchangeOn(link{s.route(request), user}, request)
		return err != nil || !slices.ContainsFunc(errorCodes(response), comesLater)
	})
	switch key := kmsg.Key(request.Key()); {
	case slices.Contains(changeMetadata, key) && slices.Contains(errorCodes(response), 0):
		s.awaitMetadata()
	case slices.Contains(endTransactions, key):
		s.awaitMarkers(firstOf[string](request, "TransactionalID"))
	}
	return response, err
}

// deliverToAll sends a request to every broker. It returns the first response, with the elements of all others in
// its lists of structs, and the first error code.
func (s *session) deliverToAll(request kmsg.Request) (kmsg.Response, error) {
	var joined kmsg.Response
	for _, address := range s.brokerAddresses() {
		var response kmsg.Response
		var err error
		until(time.Now().Add(patience), func() bool {
			response, err = s.exchange(address, request)
			return err != nil || s.transcript == nil || !slices.ContainsFunc(errorCodes(response), comesLater)
		})
		if err != nil || !succeeded(response) {
			return response, err
		}
		if joined == nil {
			joined = response
			continue
		}
		all, own := reflect.ValueOf(joined).Elem(), reflect.ValueOf(response).Elem()
		for i := range all.NumField() {
			if field := all.Field(i); isStructs(field) {
				field.Set(reflect.AppendSlice(field, own.Field(i)))
			}
		}
	}
	if joined == nil {
		return request.ResponseKind(), fmt.Errorf("%s names no brokers", s.bootstrap)
	}
	return joined, nil
}

// route returns the address of the broker for the first partition, group or transaction of a request. If there is
// none, any broker has to answer.
func (s *session) route(request kmsg.Request) string {
	key := kmsg.Key(request.Key())
	_, isForGroup := request.(kmsg.GroupCoordinatorRequest)
	_, isForTransaction := request.(kmsg.TxnCoordinatorRequest)
	switch {
	case slices.Contains(forLeaders, key):
		return s.leaderAddress(request)
	case key == kmsg.DescribeLogDirs || key == kmsg.ListGroups || key == kmsg.ListTransactions:
		return s.firstBrokerAddress()
	case isForGroup || key == kmsg.ConsumerGroupDescribe:
		return s.coordinatorAddress(groupKeyType, firstOf[string](request, "Group", "Groups", "GroupID", "GroupIDs"))
	case isForTransaction || key == kmsg.DescribeTransactions:
		if ids := valuesOf[string](request, "TransactionalID", "TransactionalIDs"); len(ids) > 0 {
			return s.coordinatorAddress(transactionKeyType, slices.Max(ids))
		}
	}
	return s.bootstrap
}

func (s *session) leaderAddress(request kmsg.Request) string {
	name := firstOf[string](request, "Topic")
	if name == "" {
		name = s.transcript.topics[firstOf[[16]byte](request, "TopicID")]
	}
	partitions := valuesOf[int32](request, "Partition", "Partitions")
	metadata := s.metadataAt(s.bootstrap, with{"Topic": name})
	for _, topic := range metadata.Topics {
		for _, partition := range topic.Partitions {
			for _, broker := range metadata.Brokers {
				if len(partitions) > 0 && partition.Partition == partitions[0] && partition.Leader == broker.NodeID {
					return fmt.Sprintf("%s:%d", broker.Host, broker.Port)
				}
			}
		}
	}
	// A share session belongs to its connection, also when a request names no partition.
	return s.firstBrokerAddress()
}

// coordinatorAddress waits until a key has a coordinator. The first request creates the topic of its kind.
func (s *session) coordinatorAddress(keyType int8, key string) string {
	request := s.request(kmsg.FindCoordinator, with{"CoordinatorType": keyType, "CoordinatorKeys": key})
	address := s.bootstrap
	until(s.deadline, func() bool {
		response, err := s.exchange(s.bootstrap, request)
		for _, found := range response.(*kmsg.FindCoordinatorResponse).Coordinators {
			if found.ErrorCode == 0 {
				address = fmt.Sprintf("%s:%d", found.Host, found.Port)
			}
		}
		return err != nil || !slices.ContainsFunc(errorCodes(response), comesLater)
	})
	return address
}

// metadataAt asks one broker about these topics, or about all for nil.
func (s *session) metadataAt(address string, topics any) *kmsg.MetadataResponse {
	response, err := s.exchange(address, s.request(kmsg.Metadata, with{"Topics": topics}))
	if err != nil {
		s.wrong("metadata of %s: %v", address, err)
	}
	return response.(*kmsg.MetadataResponse)
}

func (s *session) brokerAddresses() (addresses []string) {
	for _, broker := range s.metadataAt(s.bootstrap, list{}).Brokers {
		addresses = append(addresses, fmt.Sprintf("%s:%d", broker.Host, broker.Port))
	}
	return addresses
}

// firstBrokerAddress returns that of the broker with the lowest id. A bootstrap address need not be a broker's.
func (s *session) firstBrokerAddress() string {
	brokers := s.metadataAt(s.bootstrap, list{}).Brokers
	if len(brokers) == 0 {
		return s.bootstrap
	}
	first := slices.MinFunc(brokers, func(a, b kmsg.MetadataResponseBroker) int { return int(a.NodeID - b.NodeID) })
	return fmt.Sprintf("%s:%d", first.Host, first.Port)
}

func (s *session) createBarrier() {
	s.prepare(kmsg.CreateTopics,
		with{"Topics": with{"Topic": barrierTopic, "NumPartitions": 1, "ReplicationFactor": len(s.brokers)}})
}

// awaitMetadata waits until every broker has acted on all changes so far, and all partitions are at rest.
func (s *session) awaitMetadata() {
	// A broker of Kafka shows a change before it acts on it. When it shows the next one, it has acted.
	s.passBarrier()
	s.passBarrier()
	for _, address := range s.brokerAddresses() {
		s.await("partitions at rest", func() bool {
			for _, topic := range s.metadataAt(address, nil).Topics {
				s.transcript.topics[topic.TopicID] = text(topic.Topic)
				for _, p := range topic.Partitions {
					if len(p.ISR) != len(p.Replicas) || slices.Index(p.Replicas, p.Leader) != 0 {
						return false
					}
				}
			}
			return true
		})
	}
}

// passBarrier changes a config, and waits until every broker shows that.
func (s *session) passBarrier() {
	s.transcript.barriers++
	value := strconv.Itoa(s.transcript.barriers)
	resource := with{"ResourceType": topicKind, "ResourceName": barrierTopic}
	alter := s.request(kmsg.IncrementalAlterConfigs,
		with{"Resources": resource.and(with{"Configs": with{"Name": retentionMS, "Value": value}})})
	s.await("a change of the barrier", func() bool {
		response, err := s.exchange(s.bootstrap, alter)
		return err == nil && succeeded(response)
	})
	describe := s.request(kmsg.DescribeConfigs, with{"Resources": resource.and(with{"ConfigNames": retentionMS})})
	for _, address := range s.brokerAddresses() {
		s.await("the barrier at "+address, func() bool {
			response, _ := s.exchange(address, describe)
			return firstOf[string](response, "Value") == value
		})
	}
}

// awaitMarkers waits until a transaction that is ending has ended.
func (s *session) awaitMarkers(id string) {
	if id == "" {
		return
	}
	request := s.request(kmsg.DescribeTransactions, with{"TransactionalIDs": id})
	s.await("the markers of "+id, func() bool {
		response, _ := s.exchange(s.route(request), request)
		return !strings.HasPrefix(firstOf[string](response, "State"), "Prepare")
	})
}

func (s *session) await(what string, holds func() bool) {
	if !until(s.deadline, holds) {
		s.wrong("%s: waited in vain for %s", s.own(""), what)
	}
}
