// A load's clock stops when all replicas have its records. A system that acknowledges before its last replica has them
// would otherwise leave a part of the work out of the rate and the CPU time.

package main

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const replicasPause = 20 * time.Millisecond

func (o *options) defineReplicasFlag() {
	flag.IntVar(&o.replicas, "replicas", 0, "stop the clock when so many replicas have all; 0: at the last ack")
}

// awaitReplicas returns when all replicas of each partition have the same size. A call before the load also opens the
// connections that it needs.
func awaitReplicas(ctx context.Context, client *kgo.Client, o options) error {
	for o.replicas > 0 {
		response, err := kmsg.NewPtrDescribeLogDirsRequest().RequestWith(ctx, client)
		if err == nil {
			err = kerr.ErrorForCode(response.ErrorCode)
		}
		if err != nil {
			return fmt.Errorf("waiting for the replicas of %s: %w", o.topic, err)
		}
		if areReplicasEqual(response, o) {
			break
		}
		time.Sleep(replicasPause)
	}
	return nil
}

func areReplicasEqual(response *kmsg.DescribeLogDirsResponse, o options) bool {
	sizes := map[int32][]int64{}
	for _, folder := range response.Dirs {
		for _, topic := range folder.Topics {
			if topic.Topic != o.topic {
				continue
			}
			for _, replica := range topic.Partitions {
				sizes[replica.Partition] = append(sizes[replica.Partition], replica.Size)
			}
		}
	}
	for partition := range int32(o.partitions) {
		if found := sizes[partition]; len(found) != o.replicas || slices.Min(found) != slices.Max(found) {
			return false
		}
	}
	return true
}
