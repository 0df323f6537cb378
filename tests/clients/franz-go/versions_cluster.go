// The scenarios of `versions` about configs and the placement of replicas. Another request checks each change. No
// replica moves, and requests that have nothing to do must report that.
package main

import (
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// describeLogDirs asks for the replicas of one broker.
func (s *session) describeLogDirs(version int16) {
	request := kmsg.NewPtrDescribeLogDirsRequest()
	topic := kmsg.NewDescribeLogDirsRequestTopic()
	topic.Topic, topic.Partitions = mainTopic, []int32{0, 1, 2}
	request.Topics = append(request.Topics, topic)
	response := ask[*kmsg.DescribeLogDirsResponse](s, request, version)
	expect(s, response, "error code of all", response.ErrorCode, 0)
	expect(s, response, "number of folders", len(response.Dirs), 1)
	for _, dir := range response.Dirs {
		expect(s, response, "error code", dir.ErrorCode, 0)
		expect(s, response, "has a path", dir.Dir != "", true)
		if version >= 4 {
			expect(s, response, "reports the disk's size", dir.TotalBytes > 0, true)
			expect(s, response, "reports the free space", dir.UsableBytes > 0, true)
		}
		expect(s, response, "number of topics", len(dir.Topics), 1)
		for _, topic := range dir.Topics {
			expect(s, response, "topic", topic.Topic, mainTopic)
			expect(s, response, "number of partitions", len(topic.Partitions), partitions)
			for _, told := range topic.Partitions {
				expect(s, response, "is a future replica", told.IsFuture, false)
			}
		}
	}
}

// alterLogDirs asks for the folder that a replica is in, and for one that its broker does not have.
func (s *session) alterLogDirs(version int16) {
	described := s.prepare(kmsg.DescribeLogDirs, nil).(*kmsg.DescribeLogDirsResponse)
	move := func(folder string, code int16) {
		topic := kmsg.NewAlterReplicaLogDirsRequestDirTopic()
		topic.Topic, topic.Partitions = mainTopic, []int32{0}
		dir := kmsg.NewAlterReplicaLogDirsRequestDir()
		dir.Dir, dir.Topics = folder, append(dir.Topics, topic)
		request := kmsg.NewPtrAlterReplicaLogDirsRequest()
		request.Dirs = append(request.Dirs, dir)
		response := ask[*kmsg.AlterReplicaLogDirsResponse](s, request, version)
		expect(s, response, "number of topics", len(response.Topics), 1)
		for _, topic := range response.Topics {
			expect(s, response, "number of partitions", len(topic.Partitions), 1)
			for _, partition := range topic.Partitions {
				expect(s, response, "error code", partition.ErrorCode, code)
			}
		}
	}
	move(described.Dirs[0].Dir, 0)
	move("/no/such/folder", kerr.LogDirNotFound.Code)
}

func (s *session) electLeaders(version int16) {
	request := kmsg.NewPtrElectLeadersRequest()
	request.TimeoutMillis = adminTimeoutMS
	topic := kmsg.NewElectLeadersRequestTopic()
	topic.Topic, topic.Partitions = mainTopic, []int32{0}
	request.Topics = append(request.Topics, topic)
	response := ask[*kmsg.ElectLeadersResponse](s, request, version)
	expect(s, response, "error code of all", response.ErrorCode, 0)
	expect(s, response, "number of topics", len(response.Topics), 1)
	for _, topic := range response.Topics {
		expect(s, response, "topic", topic.Topic, mainTopic)
		expect(s, response, "number of partitions", len(topic.Partitions), 1)
		for _, told := range topic.Partitions {
			// No election is needed, unless another replica leads.
			ok := told.ErrorCode == 0 || told.ErrorCode == electionNotNeeded
			expect(s, response, fmt.Sprintf("error code %d is due", told.ErrorCode), ok, true)
		}
	}
}

// reassignments cancels a move that does not exist, and expects an empty list of moves.
func (s *session) reassignments(version int16) {
	cancel := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	cancel.TimeoutMillis = adminTimeoutMS
	topic := kmsg.NewAlterPartitionAssignmentsRequestTopic()
	topic.Topic = mainTopic
	partition := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
	partition.Partition = 1
	topic.Partitions = append(topic.Partitions, partition)
	cancel.Topics = append(cancel.Topics, topic)
	cancelled := ask[*kmsg.AlterPartitionAssignmentsResponse](s, cancel, version)
	expect(s, cancelled, "error code of all", cancelled.ErrorCode, 0)
	expect(s, cancelled, "number of topics", len(cancelled.Topics), 1)
	for _, topic := range cancelled.Topics {
		expect(s, cancelled, "topic", topic.Topic, mainTopic)
		expect(s, cancelled, "number of partitions", len(topic.Partitions), 1)
		for _, told := range topic.Partitions {
			expect(s, cancelled, "partition", told.Partition, 1)
			expect(s, cancelled, "error code", told.ErrorCode, noReassignment)
		}
	}
	list := kmsg.NewPtrListPartitionReassignmentsRequest()
	list.TimeoutMillis = adminTimeoutMS
	listed := ask[*kmsg.ListPartitionReassignmentsResponse](s, list, version)
	expect(s, listed, "error code", listed.ErrorCode, 0)
	expect(s, listed, "number of topics", len(listed.Topics), 0)
}

func (s *session) unregisterBroker(version int16) {
	request := kmsg.NewPtrUnregisterBrokerRequest()
	request.BrokerID = 99
	response := ask[*kmsg.UnregisterBrokerResponse](s, request, version)
	expect(s, response, "error code for an unknown broker", response.ErrorCode, brokerIDNotRegistered)
}

// listConfigResources asks for topics and groups. The first version lists subscriptions to client metrics, of which
// there are none.
func (s *session) listConfigResources(version int16) {
	request := kmsg.NewPtrListConfigResourcesRequest()
	request.ResourceTypes = []int8{topicKind, groupKind}
	response := ask[*kmsg.ListConfigResourcesResponse](s, request, version)
	expect(s, response, "error code", response.ErrorCode, 0)
	found := false
	for _, told := range response.ConfigResources {
		expect(s, response, "type", told.Type, topicKind)
		found = found || told.Name == mainTopic
	}
	expect(s, response, "lists the topic", found, response.Version >= 1)
}

func (s *session) configs(version int16) {
	value := strconv.Itoa(7_200_000 + int(version))
	alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceType(topicKind), mainTopic
	config := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	config.Name, config.Value = retentionMS, kmsg.StringPtr(value)
	resource.Configs = append(resource.Configs, config)
	alter.Resources = append(alter.Resources, resource)
	altered := ask[*kmsg.IncrementalAlterConfigsResponse](s, alter, version)
	expect(s, altered, "number of resources", len(altered.Resources), 1)
	for _, told := range altered.Resources {
		expect(s, altered, "error code", told.ErrorCode, 0)
		expect(s, altered, "resource", told.ResourceName, mainTopic)
		expect(s, altered, "type", int8(told.ResourceType), topicKind)
	}
	s.describeConfigs(version, value)
}

func (s *session) describeConfigs(version int16, value string) {
	request := kmsg.NewPtrDescribeConfigsRequest()
	request.IncludeSynonyms, request.IncludeDocumentation = true, true
	asked := kmsg.NewDescribeConfigsRequestResource()
	asked.ResourceType, asked.ResourceName = kmsg.ConfigResourceType(topicKind), mainTopic
	asked.ConfigNames = []string{retentionMS}
	request.Resources = append(request.Resources, asked)
	response := ask[*kmsg.DescribeConfigsResponse](s, request, version)
	expect(s, response, "number of resources", len(response.Resources), 1)
	for _, told := range response.Resources {
		expect(s, response, "error code", told.ErrorCode, 0)
		expect(s, response, "resource", told.ResourceName, mainTopic)
		expect(s, response, "number of configs", len(told.Configs), 1)
		for _, config := range told.Configs {
			expect(s, response, "config", config.Name, retentionMS)
			expect(s, response, "value", text(config.Value), value)
			expect(s, response, "source", int8(config.Source), topicConfig)
			expect(s, response, "has synonyms", len(config.ConfigSynonyms) > 0, true)
			if response.Version >= 3 {
				expect(s, response, "type", config.ConfigType, kmsg.ConfigTypeLong)
				expect(s, response, "has documentation", text(config.Documentation) != "", true)
			}
		}
	}
}

// alterConfigs replaces all configs of a topic by a single one. Then all have their defaults again.
func (s *session) alterConfigs(version int16) {
	value := strconv.Itoa(7_300_000 + int(version))
	for _, configs := range [][]kmsg.AlterConfigsRequestResourceConfig{
		{{Name: retentionMS, Value: kmsg.StringPtr(value)}},
		nil,
	} {
		request := kmsg.NewPtrAlterConfigsRequest()
		resource := kmsg.NewAlterConfigsRequestResource()
		resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceType(topicKind), mainTopic
		resource.Configs = configs
		request.Resources = append(request.Resources, resource)
		altered := ask[*kmsg.AlterConfigsResponse](s, request, version)
		expect(s, altered, "number of resources", len(altered.Resources), 1)
		for _, told := range altered.Resources {
			expect(s, altered, "error code", told.ErrorCode, 0)
			expect(s, altered, "resource", told.ResourceName, mainTopic)
			expect(s, altered, "type", int8(told.ResourceType), topicKind)
		}
		if configs != nil {
			s.describeConfigs(s.latest(kmsg.DescribeConfigs), value)
		}
	}
}

// describeQuorum expects the one controller of the cluster as leader and only voter.
func (s *session) describeQuorum(version int16) {
	request := kmsg.NewPtrDescribeQuorumRequest()
	topic := kmsg.NewDescribeQuorumRequestTopic()
	topic.Topic = "__cluster_metadata"
	topic.Partitions = append(topic.Partitions, kmsg.NewDescribeQuorumRequestTopicPartition())
	request.Topics = append(request.Topics, topic)
	response := ask[*kmsg.DescribeQuorumResponse](s, request, version)
	expect(s, response, "error code", response.ErrorCode, 0)
	expect(s, response, "number of topics", len(response.Topics), 1)
	for _, topic := range response.Topics {
		expect(s, response, "number of partitions", len(topic.Partitions), 1)
		for _, told := range topic.Partitions {
			expect(s, response, "error code of the partition", told.ErrorCode, 0)
			expect(s, response, "leader", told.LeaderID, 1)
			expect(s, response, "has committed entries", told.HighWatermark > 0, true)
			expect(s, response, "number of voters", len(told.CurrentVoters), 1)
			expect(s, response, "number of observers", len(told.Observers), 0)
			for _, voter := range told.CurrentVoters {
				expect(s, response, "voter", voter.ReplicaID, 1)
				expect(s, response, "has the committed entries", voter.LogEndOffset >= told.HighWatermark, true)
				expect(s, response, "has a time", voter.LastCaughtUpTimestamp > 0, response.Version >= 1)
				expect(s, response, "has a disk", voter.ReplicaDirectoryID != [16]byte{}, response.Version >= 2)
			}
		}
	}
	if response.Version >= 2 {
		expect(s, response, "number of nodes", len(response.Nodes), 1)
	}
}
