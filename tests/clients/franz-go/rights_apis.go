// The table of `rights`: at least one valid request of every API, with the rights that it needs.
package main

import (
	"encoding/base64"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func just(fields with) func() with { return func() with { return fields } }

func onPartition(partition any) func(named) with {
	return func(topics named) with { return topics.at(partition) }
}

func byName(topics named) with {
	var all list
	for _, topic := range topics {
		all = append(all, with{"Topic": topic.name})
	}
	return with{"Topics": all}
}

func byID(topics named) with {
	var all list
	for _, topic := range topics {
		all = append(all, with{"TopicID": topic.id})
	}
	return with{"Topics": all}
}

func deleting(topics named) with { return byName(topics).and(with{"TopicNames": topics.names()}) }

func (s *stage) topicRequests() []guarded {
	fresh := func() topicRef { return s.topic("topic") }
	absent := func() topicRef { return topicRef{name: s.own("topic")} }
	create := createTopic.or(onCluster.need(kmsg.ACLOperationCreate))
	remove := deleteTopic.or(onCluster.need(kmsg.ACLOperationDelete))
	return []guarded{
		// These two come first, while there are few topics.
		{key: kmsg.Metadata, name: "all", needs: needs{describeTopic.filtering()}},
		{key: kmsg.DescribeTopicPartitions, name: "all", needs: needs{describeTopic.filtering()}},
		{key: kmsg.DescribeTopicPartitions, needs: needs{describeTopic}, naming: byName},
		{key: kmsg.Metadata, needs: needs{describeTopic}, naming: byName},
		{key: kmsg.Metadata, name: "by id", since: 12, needs: needs{describeTopic}, naming: byID},
		{key: kmsg.Metadata, name: "first use", needs: needs{describeTopic, create},
			harmless: []*kerr.Error{kerr.UnknownTopicOrPartition, kerr.LeaderNotAvailable},
			fields:   func() with { return byName(named{absent()}).and(with{"AllowAutoTopicCreation": true}) }},
		{key: kmsg.CreateTopics, needs: needs{create}, topic: absent,
			naming: func(topics named) with { return with{"Topics": topics.each(newTopic("", 1, 1))} }},
		{key: kmsg.DeleteTopics, needs: needs{remove}, topic: fresh, naming: deleting},
		{key: kmsg.DeleteTopics, name: "by id", since: 6, needs: needs{remove}, topic: fresh, naming: byID},
		{key: kmsg.CreatePartitions, needs: needs{onTopic.need(kmsg.ACLOperationAlter)}, topic: fresh,
			naming: func(topics named) with { return with{"Topics": topics.each(with{"Count": 3})} }},
	}
}

func (s *stage) recordRequests() []guarded {
	// To partition 1, so that readers of partition 0 always find the same.
	producing := func(topics named) with {
		return topics.at(with{"Partition": 1, "Records": s.batchOf(0)}).and(with{"Acks": -1})
	}
	fetching := func(topics named) with { return reading().and(topics.at(from(3))) }
	// A partition that does not exist, since Chronik has no followers that fetch.
	following := reading(in(s.shared, 9))
	return []guarded{
		{key: kmsg.Produce, name: "one record", upTo: firstProduce - 1, fields: just(producing(named{s.shared})),
			harmless: []*kerr.Error{kerr.UnsupportedVersion}},
		{key: kmsg.Produce, since: firstProduce, needs: needs{writeTopic}, naming: producing},
		{key: kmsg.Fetch, needs: needs{readTopic}, naming: fetching},
		{key: kmsg.Fetch, name: "follower", needs: needs{clusterAction.failing(kerr.TopicAuthorizationFailed)},
			harmless: []*kerr.Error{kerr.UnknownTopicOrPartition}, fields: func() with {
				if s.version < 15 {
					return following.and(with{"ReplicaID": 7})
				}
				return following.and(with{"ReplicaState": with{"ID": 7}})
			}},
		{key: kmsg.ListOffsets, needs: needs{describeTopic}, naming: onPartition(with{"Timestamp": timeLatest})},
		{key: kmsg.OffsetForLeaderEpoch, needs: needs{describeTopic.or(clusterAction)},
			naming: onPartition(with{"LeaderEpoch": futureEpoch})},
		{key: kmsg.DeleteRecords, needs: needs{deleteTopic}, naming: onPartition(with{"Partition": 1, "Offset": 1})},
		{key: kmsg.DescribeProducers, needs: needs{readTopic}, naming: onPartition(0)},
	}
}

func (s *stage) configRequests() (table []guarded) {
	for _, key := range (apis{kmsg.AlterConfigs, kmsg.IncrementalAlterConfigs, kmsg.DescribeConfigs}) {
		operation := kmsg.ACLOperationAlterConfigs
		setting := func(name, value string) with { return with{"Configs": config(name, value)} }
		if key == kmsg.DescribeConfigs {
			operation = kmsg.ACLOperationDescribeConfigs
			setting = func(name, _ string) with { return with{"ConfigNames": name} }
		}
		add := func(name string, on scope, resource, setting with) {
			table = append(table, guarded{key: key, name: name, needs: needs{on.need(operation)},
				fields: just(with{"Resources": resource.and(setting)})})
		}
		add("of a group", onGroup, resource(groupKind, "group"), setting("consumer.session.timeout.ms", "50000"))
		add("of brokers", onCluster, resource(brokerKind, ""), setting("min.insync.replicas", "1"))
		add("of metrics", onCluster, resource(clientMetricsKind, "metrics"), setting("match", "client_id=other"))
		table = append(table, guarded{key: key, needs: needs{onTopic.need(operation)}, naming: func(topics named) with {
			var all list
			for _, topic := range topics {
				all = append(all, resource(topicKind, topic.name).and(setting("max.message.bytes", "100000")))
			}
			return with{"Resources": all}
		}})
	}
	return table
}

func finding(keyType int8, key string) with {
	return with{"CoordinatorType": keyType, "CoordinatorKey": key, "CoordinatorKeys": key}
}

func (s *stage) groupRequests() []guarded {
	member := func() with { return s.stable("group") }
	return []guarded{
		{key: kmsg.JoinGroup, needs: needs{readGroup}, harmless: []*kerr.Error{kerr.MemberIDRequired},
			fields: func() with { return joining(s.group("group")) }},
		{key: kmsg.FindCoordinator, needs: needs{describeGroup},
			fields: func() with { return finding(groupKeyType, s.group("group")) }},
		{key: kmsg.SyncGroup, needs: needs{readGroup}, fields: func() with { return member().and(protocol) }},
		{key: kmsg.Heartbeat, needs: needs{readGroup}, fields: member},
		{key: kmsg.LeaveGroup, needs: needs{readGroup}, fields: func() with {
			id := with{"MemberID": member()["MemberID"]}
			return id.and(with{"Group": s.own("group"), "Members": id})
		}},
		{key: kmsg.DescribeGroups, needs: needs{describeGroup},
			fields: func() with { return with{"Groups": member()["Group"], "IncludeAuthorizedOperations": true} }},
		{key: kmsg.ListGroups, needs: needs{describeGroup.filtering().or(describeCluster)}, fields: func() with {
			member()
			return nil
		}},
		{key: kmsg.DeleteGroups, needs: needs{deleteGroup},
			fields: func() with { return with{"Groups": s.committed()} }},
		{key: kmsg.ConsumerGroupHeartbeat, needs: needs{readGroup, describeTopic},
			naming: func(topics named) with { return s.newConsumer(s.group("group"), topics.names()...) }},
		{key: kmsg.ConsumerGroupDescribe, needs: needs{describeGroup, describeTopic}, fields: func() with {
			s.assigned(kmsg.ConsumerGroupHeartbeat, s.newConsumer(s.group("group"), s.shared.name))
			return with{"Groups": s.own("group"), "IncludeAuthorizedOperations": true}
		}},
	}
}

// committed creates a group without members that has offsets of both topics.
func (s *stage) committed() string {
	group := s.group("group")
	s.prepare(kmsg.OffsetCommit, named{s.shared, s.hidden}.at(with{"Offset": 2}).and(with{"Group": group}))
	return group
}

func (s *stage) offsetRequests() []guarded {
	return []guarded{
		{key: kmsg.OffsetCommit, needs: needs{readGroup, readTopic},
			naming: func(topics named) with { return topics.at(0).and(with{"Group": s.group("group")}) }},
		{key: kmsg.OffsetFetch, needs: needs{describeGroup, describeTopic},
			naming: func(topics named) with { return offsetsOf(s.committed(), topics.each(with{"Partitions": 0})...) }},
		{key: kmsg.OffsetFetch, name: "all", since: 2, needs: needs{describeGroup, describeTopic.filtering()},
			fields: func() with { return offsetsOf(s.committed()) }},
		{key: kmsg.OffsetDelete, needs: needs{deleteGroup, readTopic},
			naming: func(topics named) with { return topics.at(0).and(with{"Group": s.committed()}) }},
	}
}

func (s *stage) shareRequests() []guarded {
	idle := func() with {
		group := with{"GroupID": s.group("group")}
		s.prepare(kmsg.AlterShareGroupOffsets, group.and(named{s.shared, s.hidden}.at(with{"StartOffset": 1})))
		return group
	}
	member := func() with { return s.shareGroup("group", s.shared) }
	acquire := acquiring(s.shared, 20_000)
	accepted := with{"AcknowledgementBatches": with{"AcknowledgeTypes": acceptRecord}}
	stateKey := "group:" + base64.RawURLEncoding.EncodeToString(unknown.id[:]) + ":0"
	return []guarded{
		{key: kmsg.ShareGroupDescribe, needs: needs{describeGroup, describeTopic},
			fields: func() with { return with{"GroupIDs": member()["GroupID"], "IncludeAuthorizedOperations": true} }},
		{key: kmsg.ShareGroupHeartbeat, needs: needs{readGroup, describeTopic},
			naming: func(topics named) with { return member().and(with{"SubscribedTopicNames": topics.names()}) }},
		{key: kmsg.ShareFetch, needs: needs{readGroup, readTopic},
			naming: func(topics named) with { return inSession(member(), 0).and(acquire).and(topics.at(0)) }},
		{key: kmsg.ShareAcknowledge, needs: needs{readGroup, readTopic},
			naming: func(topics named) with { return inSession(member(), 1).and(topics.at(accepted)) },
			before: func(user login, member with) {
				s.tryAs(user, "before an acknowledgement", kmsg.ShareFetch, inSession(member, 0).and(acquire))
			}},
		{key: kmsg.AlterShareGroupOffsets, needs: needs{readGroup, readTopic},
			naming: func(topics named) with { return idle().and(topics.at(0)) }},
		{key: kmsg.DescribeShareGroupOffsets, needs: needs{describeGroup, describeTopic},
			naming: func(topics named) with { return with{"Groups": idle().and(topics.at(0))} }},
		{key: kmsg.DescribeShareGroupOffsets, name: "all", needs: needs{describeGroup, describeTopic.filtering()},
			fields: func() with { return with{"Groups": idle()} }},
		{key: kmsg.DeleteShareGroupOffsets, needs: needs{deleteGroup, readTopic},
			naming: func(topics named) with { return idle().and(byName(topics)) }},
		{key: kmsg.FindCoordinator, name: "share state", since: 6, needs: needs{clusterAction},
			harmless: []*kerr.Error{kerr.InvalidRequest}, fields: just(finding(shareKeyType, stateKey))},
	}
}

func (s *stage) transactionRequests() []guarded {
	idle := func() with { return s.producer("transaction") }
	second := with{"Partitions": 1}
	open := func() with {
		producer := idle()
		s.prepare(kmsg.AddPartitionsToTxn, adding(producer, named{s.shared, s.hidden}.each(second)...))
		return producer
	}
	timeout := with{"TransactionTimeoutMillis": memberTimeoutMS}
	idempotent := writeTopic.failing(kerr.ClusterAuthorizationFailed).
		or(onCluster.need(kmsg.ACLOperationIdempotentWrite))
	return []guarded{
		{key: kmsg.InitProducerID, needs: needs{writeTransaction},
			fields: func() with { return timeout.and(with{"TransactionalID": idle()["TransactionalID"]}) }},
		{key: kmsg.InitProducerID, name: "idempotent", needs: needs{idempotent}, fields: just(timeout)},
		{key: kmsg.FindCoordinator, name: "of a transaction", since: 1, needs: needs{describeTransaction},
			fields: just(finding(transactionKeyType, "transaction"))},
		{key: kmsg.AddPartitionsToTxn, upTo: 3, needs: needs{writeTransaction, writeTopic},
			naming: func(topics named) with { return adding(idle(), topics.each(second)...) }},
		{key: kmsg.AddPartitionsToTxn, name: "of a broker", since: 4, needs: needs{clusterAction},
			fields: func() with { return adding(idle(), in(s.shared, 1)) }},
		{key: kmsg.Produce, name: "transactional", since: firstProduce, needs: needs{writeTransaction, writeTopic},
			fields: func() with {
				producer, topic := idle(), s.topic("topic")
				s.prepare(kmsg.AddPartitionsToTxn, adding(producer, in(topic, 0)))
				return s.transacted(producer, topic, 0)
			}},
		{key: kmsg.AddOffsetsToTxn, needs: needs{writeTransaction, readGroup},
			fields: func() with { return idle().and(with{"Group": s.group("group")}) }},
		{key: kmsg.TxnOffsetCommit, needs: needs{writeTransaction, readGroup, readTopic},
			naming: func(topics named) with {
				fields := idle().and(with{"Group": s.group("group")})
				s.prepare(kmsg.AddOffsetsToTxn, fields)
				return fields.and(topics.at(0))
			}},
		{key: kmsg.EndTxn, needs: needs{writeTransaction}, fields: open},
		{key: kmsg.DescribeTransactions, needs: needs{describeTransaction, describeTopic.filtering()},
			fields: func() with { return with{"TransactionalIDs": open()["TransactionalID"]} }},
		{key: kmsg.ListTransactions, needs: needs{describeTransaction.filtering()},
			fields: func() with { return with{"ProducerIDFilters": idle()["ProducerID"]} }},
		{key: kmsg.WriteTxnMarkers, needs: needs{alterCluster.or(clusterAction)},
			fields: just(with{"Markers": with{"ProducerID": chosenProducer, "Topics": in(s.shared, 1)}})},
	}
}

func (s *stage) clusterRequests() []guarded {
	row := func(key kmsg.Key, right need, fields with, harmless ...*kerr.Error) guarded {
		return guarded{key: key, needs: needs{right}, fields: just(fields), harmless: harmless}
	}
	describeConfigs := onCluster.need(kmsg.ACLOperationDescribeConfigs)
	partition := named{s.shared}.at(0)
	acl := readTopic.allow().and(with{"Principal": "User:reader"})
	feature := with{"Feature": transactionFeature, "MaxVersionLevel": 2, "UpgradeType": 1}
	return []guarded{
		row(kmsg.CreateACLs, alterCluster, with{"Creations": acl}),
		row(kmsg.DescribeACLs, describeCluster, acl),
		row(kmsg.DeleteACLs, alterCluster, with{"Filters": acl}),
		row(kmsg.AlterUserSCRAMCredentials, alterCluster,
			with{"Upsertions": credential("reader", scramSHA512, "secret")}),
		row(kmsg.DescribeUserSCRAMCredentials, describeCluster, with{"Users": with{"Name": "reader"}}),
		row(kmsg.AlterClientQuotas, onCluster.need(kmsg.ACLOperationAlterConfigs),
			with{"Entries": limiting(entity("user", "reader"), producerRate, 1024)}),
		row(kmsg.DescribeClientQuotas, describeConfigs, nil),
		row(kmsg.ListConfigResources, describeConfigs, with{"ResourceTypes": clientMetricsKind}),
		// These versions have no error code.
		{key: kmsg.DescribeLogDirs, upTo: 2, needs: needs{describeCluster.hiding(onTopic)}, fields: just(partition)},
		{key: kmsg.DescribeLogDirs, since: 3, needs: needs{describeCluster}, fields: just(partition)},
		row(kmsg.AlterReplicaLogDirs, alterCluster, with{"Dirs": partition.and(with{"Dir": "/no/such/folder"})},
			kerr.LogDirNotFound),
		row(kmsg.DescribeQuorum, describeCluster, named{{name: "__cluster_metadata"}}.at(0)),
		row(kmsg.ElectLeaders, alterCluster, partition, kerr.ElectionNotNeeded),
		row(kmsg.AlterPartitionAssignments, alterCluster, named{s.shared}.at(assignmentOf(0, 1))),
		row(kmsg.ListPartitionReassignments, describeCluster, partition),
		row(kmsg.UpdateFeatures, alterCluster, with{"FeatureUpdates": feature, "ValidateOnly": true}),
		row(kmsg.UnregisterBroker, alterCluster, with{"BrokerID": 99}, kerr.BrokerIDNotRegistered),
	}
}

// freeRequests need no rights.
func (s *stage) freeRequests() []guarded {
	loggedIn := []*kerr.Error{kerr.IllegalSaslState}
	noTokens := []*kerr.Error{kerr.DelegationTokenAuthDisabled}
	return []guarded{
		{key: kmsg.ApiVersions, name: "versions", harmless: []*kerr.Error{kerr.UnsupportedVersion},
			fields: just(with{"ClientSoftwareName": "tests", "ClientSoftwareVersion": "1"})},
		{key: kmsg.DescribeCluster, name: "no rights", fields: just(with{"IncludeClusterAuthorizedOperations": true})},
		{key: kmsg.GetTelemetrySubscriptions, name: "no rights"},
		{key: kmsg.PushTelemetry, name: "no rights", fields: func() with {
			given := s.prepare(kmsg.GetTelemetrySubscriptions, nil).(*kmsg.GetTelemetrySubscriptionsResponse)
			return with{"ClientInstanceID": given.ClientInstanceID, "SubscriptionID": given.SubscriptionID}
		}},
		{key: kmsg.SASLHandshake, name: "logged in", harmless: loggedIn,
			fields: just(with{"Mechanism": "SCRAM-SHA-256"})},
		{key: kmsg.SASLAuthenticate, name: "logged in", harmless: loggedIn},
		{key: kmsg.CreateDelegationToken, name: "switched off", harmless: noTokens},
		{key: kmsg.RenewDelegationToken, name: "switched off", harmless: noTokens},
		{key: kmsg.ExpireDelegationToken, name: "switched off", harmless: noTokens},
		{key: kmsg.DescribeDelegationToken, name: "switched off", harmless: noTokens},
	}
}
