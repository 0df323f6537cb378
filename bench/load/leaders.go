// The command `elect` gives a topic's partitions back to their preferred leaders, as an operator does after a restart.
// Apache Kafka would do that by itself only within five minutes.

package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const electionPause = 250 * time.Millisecond

// electLeaders returns when all replicas are in sync, and each partition has its preferred leader.
func electLeaders(ctx context.Context, client *kgo.Client, o options) error {
	for ; ctx.Err() == nil; time.Sleep(electionPause) {
		displaced, isInSync := displacedPartitions(ctx, client, o)
		if !isInSync {
			continue
		}
		if len(displaced) == 0 {
			return nil
		}
		request := kmsg.NewPtrElectLeadersRequest()
		request.Topics = []kmsg.ElectLeadersRequestTopic{{Topic: o.topic, Partitions: displaced}}
		// The next metadata shows whether it has worked.
		_, _ = request.RequestWith(ctx, client)
	}
	return fmt.Errorf("waiting for the replicas and the preferred leaders of %s: %w", o.topic, ctx.Err())
}

// displacedPartitions returns those whose leader is not the preferred one, if all replicas of the topic are in sync.
func displacedPartitions(ctx context.Context, client *kgo.Client, o options) (displaced []int32, isInSync bool) {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &o.topic}}
	response, err := request.RequestWith(ctx, client)
	if err != nil || len(response.Topics) != 1 {
		return nil, false
	}
	partitions := response.Topics[0].Partitions
	lags := func(partition kmsg.MetadataResponseTopicPartition) bool { return len(partition.ISR) < o.replicas }
	if len(partitions) != o.partitions || slices.ContainsFunc(partitions, lags) {
		return nil, false
	}
	for _, partition := range partitions {
		if partition.Leader != partition.Replicas[0] {
			displaced = append(displaced, partition.Partition)
		}
	}
	return displaced, true
}
