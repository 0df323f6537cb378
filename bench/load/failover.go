// The command `failover` measures what the loading of coordinators costs the partitions of other brokers.
//
//  1. All groups commit offsets for all partitions of the topic, round after round.
//  2. Each group gets one classic member, which sends heartbeats.
//  3. Single records go to partitions that the victim does not lead.
//  4. At the event `begin`, the caller kills the victim. The event `end` follows when every group is served again.
//
// A group that has lost an offset voids the figures.

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	offsetsTopic = "__consumer_offsets"
	// committingMax is the number of groups that commit, or read their offsets, at the same time.
	committingMax = 32
	// writtenPartitions get one record at a time, with writePause between two.
	writtenPartitions = 8
	writePause        = 20 * time.Millisecond
	// calmTime is how long writes are measured before the kill.
	calmTime = 5 * time.Second
	// These are the defaults of Java's consumer.
	backoffMin = 100 * time.Millisecond
	backoffMax = time.Second
)

type failoverResult struct {
	Commits int `json:"commits"`
	// Moved counts the groups that the victim coordinated.
	Moved int `json:"moved"`
	// These are the longest times that a write took, before the kill and after it.
	CalmMaxMs float64 `json:"calm_max_ms"`
	AckMaxMs  float64 `json:"ack_max_ms"`
	// ServedMs is the time from the kill until every group has had a heartbeat answered by a living coordinator.
	// With many groups, that takes at least the interval of the heartbeats.
	ServedMs float64 `json:"served_ms"`
	// Disturbed counts groups that have rebalanced, and Lost those whose offsets are not the last ones committed.
	Disturbed int   `json:"disturbed"`
	Lost      int64 `json:"lost"`
}

func (r failoverResult) isSound() bool { return r.Lost == 0 }

// failover is one run of the command.
type failover struct {
	crowd
	groups []*group
	victim int32
	// servedAt has, by group, when the last step that succeeded began.
	servedAt sync.Map
}

func measureFailover() (figures, error) {
	f := failover{crowd: crowd{classicInterval: 3 * time.Second}}
	brokers := flag.String("brokers", "127.0.0.1:9092", "host:port of the cluster")
	flag.StringVar(&f.topic, "topic", "load", "an existing topic, with partitions that the victim does not lead")
	count := flag.Int("groups", 5000, "groups, each with one member")
	commits := flag.Int("commits", 10_000_000, "offsets that all groups together commit, at least")
	victim := flag.Int("victim", 1, "id of the broker that the caller kills")
	timeout := flag.Duration("timeout", 30*time.Minute, "time limit for everything")
	flag.Parse()
	if min(*count, *commits) < 1 {
		return nil, errors.New("counts must be at least 1")
	}
	limited, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	f.ctx, f.fail = context.WithCancelCause(limited)
	f.victim, f.newProtocol = int32(*victim), f.newSurvivor
	var err error
	f.client, err = kgo.NewClient(kgo.SeedBrokers(strings.Split(*brokers, ",")...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
	if err != nil {
		return nil, err
	}
	defer f.client.Close()
	if err := f.describeTopic(1); err != nil {
		return nil, err
	}
	f.groups = make([]*group, *count)
	for i := range f.groups {
		if f.groups[i], err = f.newGroup(fmt.Sprintf("%s-%d", f.topic, i)); err != nil {
			return nil, err
		}
	}

	perRound := *count * f.partitions
	rounds := (*commits + perRound - 1) / perRound
	r := failoverResult{Commits: rounds * perRound}
	f.timeEach(f.groups, committingMax, func(g *group) error { return g.commitRounds(rounds) })
	f.timeEach(f.groups, formingMax, func(g *group) error { return g.resize(1, false) })
	if err := f.measureKill(&r); err != nil {
		f.fail(err)
	}
	var lost atomic.Int64
	f.timeEach(f.groups, committingMax, func(g *group) error { return g.checkOffsets(int64(rounds), &lost) })
	r.Lost = lost.Load()
	return r, context.Cause(f.ctx)
}

func (f *failover) measureKill(r *failoverResult) error {
	leaders, err := f.leadersOf(f.topic)
	if err != nil {
		return err
	}
	var partitions []int32
	for partition, leader := range leaders {
		if leader != f.victim && len(partitions) < writtenPartitions {
			partitions = append(partitions, int32(partition))
		}
	}
	epochs := make([]int32, len(f.groups))
	for i, g := range f.groups {
		epochs[i] = g.newestEpoch()
		if coordinator, err := g.findCoordinator(); err != nil {
			return err
		} else if coordinator.NodeID == f.victim {
			r.Moved++
		}
	}
	if len(partitions) == 0 || r.Moved == 0 {
		return fmt.Errorf("broker %d must coordinate a group, and must not lead all of %s", f.victim, f.topic)
	}
	// The first records open connections and files.
	f.longestWrite(partitions, func() { f.pause(time.Second) })
	r.CalmMaxMs = f.longestWrite(partitions, func() { f.pause(calmTime) })
	r.AckMaxMs = f.longestWrite(partitions, func() {
		announce("begin")
		killed := time.Now()
		f.waitUntilServed()
		r.ServedMs = milliseconds(time.Since(killed))
	})
	announce("end")
	for i, g := range f.groups {
		if g.newestEpoch() != epochs[i] {
			r.Disturbed++
		}
	}
	return nil
}

// longestWrite writes to the partitions while `during` runs, and returns the milliseconds of the slowest write.
func (f *failover) longestWrite(partitions []int32, during func()) float64 {
	var hasEnded atomic.Bool
	var writers sync.WaitGroup
	longestMs := make([]float64, len(partitions))
	for i, partition := range partitions {
		writers.Go(func() {
			for ; !hasEnded.Load() && f.ctx.Err() == nil; f.pause(writePause) {
				sent := time.Now()
				record := &kgo.Record{Topic: f.topic, Partition: partition, Value: []byte("record")}
				if err := f.client.ProduceSync(f.ctx, record).FirstErr(); err != nil {
					f.fail(fmt.Errorf("producing to %s: %w", f.topic, err))
				}
				longestMs[i] = max(longestMs[i], milliseconds(time.Since(sent)))
			}
		})
	}
	during()
	hasEnded.Store(true)
	writers.Wait()
	return slices.Max(longestMs)
}

// waitUntilServed returns when the victim coordinates nothing, and every member has been answered since.
func (f *failover) waitUntilServed() {
	for ; f.ctx.Err() == nil; f.pause(backoffMin) {
		if leaders, err := f.leadersOf(offsetsTopic); err == nil && !slices.Contains(leaders, f.victim) {
			break
		}
	}
	replaced := time.Now()
	isWaiting := func(g *group) bool {
		servedAt, isKnown := f.servedAt.Load(g)
		return !isKnown || servedAt.(time.Time).Before(replaced)
	}
	for f.ctx.Err() == nil && slices.ContainsFunc(f.groups, isWaiting) {
		f.pause(backoffMin)
	}
}

// leadersOf returns the id of each partition's leader.
func (f *failover) leadersOf(topic string) ([]int32, error) {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	response, err := request.RequestWith(f.ctx, f.client)
	if err != nil {
		return nil, fmt.Errorf("describing %s: %w", topic, err)
	}
	leaders := make([]int32, len(response.Topics[0].Partitions))
	for _, partition := range response.Topics[0].Partitions {
		leaders[partition.Partition] = partition.Leader
	}
	return leaders, refusal(request, response.Topics[0].ErrorCode)
}
