// The command `groups` runs many consumer groups whose members read nothing, and measures their coordinators. Each
// member has a connection of its own. All groups subscribe to the same topic.
//
//  1. All members join.
//  2. They send heartbeats. The events `begin` and `end` enclose the measured ones.
//  3. In some groups one more member joins, and later leaves. The time until the group is stable again is measured
//     twice: with heartbeats at their normal interval, which is what applications see, and with frequent ones, which
//     isolates the coordinator's time.
//
// A partition that two members own at any moment voids the figures, and so does any error that a member gets.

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

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// formingMax is the number of groups whose members join at the same time.
	formingMax = 200
	// promptInterval is the time between frequent heartbeats.
	promptInterval = 5 * time.Millisecond
	// These are the defaults of Java's consumer.
	sessionTimeoutMs   = 45_000
	rebalanceTimeoutMs = 300_000
)

type groupsResult struct {
	// Heartbeats between the events `begin` and `end`.
	Heartbeats     int     `json:"heartbeats"`
	HeartbeatP99Ms float64 `json:"heartbeat_p99_ms"`

	JoinP50Ms        float64 `json:"join_p50_ms"`
	LeaveP50Ms       float64 `json:"leave_p50_ms"`
	PromptJoinP50Ms  float64 `json:"prompt_join_p50_ms"`
	PromptLeaveP50Ms float64 `json:"prompt_leave_p50_ms"`

	// OwnedTwice counts partitions that were given to a member while another one owned them.
	OwnedTwice int64 `json:"owned_twice"`
	// Disturbed counts groups that rebalanced although no member joined or left.
	Disturbed int `json:"disturbed"`
}

func (r groupsResult) isSound() bool { return r.OwnedTwice == 0 && r.Disturbed == 0 }

// crowd is what all groups share.
type crowd struct {
	// ctx ends with the first error of a member, which is its cause.
	ctx  context.Context
	fail context.CancelCauseFunc

	client      *kgo.Client
	newProtocol func(*member) protocol
	topic       string
	topicID     [16]byte
	partitions  int
	// classicInterval is the time between heartbeats. With KIP-848, the coordinator sets it.
	classicInterval time.Duration

	ownedTwice   atomic.Int64
	mutex        sync.Mutex
	heartbeatsMs []float64
}

func measureGroups() (figures, error) {
	var c crowd
	brokers := flag.String("brokers", "127.0.0.1:9092", "host:port of the cluster")
	flag.StringVar(&c.topic, "topic", "load", "an existing topic with more partitions than a group has members")
	flag.DurationVar(&c.classicInterval, "heartbeat", 3*time.Second, "time between heartbeats of classic members")
	name := flag.String("protocol", "classic", "classic, or consumer (KIP-848)")
	count := flag.Int("groups", 1000, "groups")
	size := flag.Int("members", 10, "members per group")
	changed := flag.Int("changed", 100, "groups in which a member joins and leaves")
	steady := flag.Duration("steady", 30*time.Second, "how long heartbeats warm the cluster up, and are then measured")
	timeout := flag.Duration("timeout", 10*time.Minute, "time limit for everything")
	flag.Parse()
	if min(*count, *size, *changed) < 1 || c.classicInterval <= 0 {
		return nil, errors.New("counts must be at least 1, and -heartbeat above 0")
	}
	limited, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	c.ctx, c.fail = context.WithCancelCause(limited)
	var err error
	if c.client, err = kgo.NewClient(kgo.SeedBrokers(strings.Split(*brokers, ",")...)); err != nil {
		return nil, err
	}
	defer c.client.Close()
	if err := errors.Join(c.chooseProtocol(*name), c.describeTopic(*size)); err != nil {
		return nil, err
	}
	groups := make([]*group, *count)
	for i := range groups {
		if groups[i], err = c.newGroup(fmt.Sprintf("%s-%d", c.topic, i)); err != nil {
			return nil, err
		}
	}

	var r groupsResult
	c.timeEach(groups, formingMax, func(g *group) error { return g.resize(*size, false) })
	c.measureHeartbeats(groups, *steady, &r)
	c.measureRebalances(groups[:min(*changed, *count)], *size, &r)
	c.timeEach(groups, formingMax, (*group).waitUntilStable)
	r.OwnedTwice = c.ownedTwice.Load()
	return r, context.Cause(c.ctx)
}

func (c *crowd) chooseProtocol(name string) error {
	var key kmsg.Key
	switch name {
	case "classic":
		key, c.newProtocol = kmsg.JoinGroup, newClassic
	case "consumer":
		key, c.newProtocol = kmsg.ConsumerGroupHeartbeat, newConsumer
	default:
		return fmt.Errorf("-protocol is classic or consumer, not %q", name)
	}
	versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(c.ctx, c.client)
	if err != nil {
		return fmt.Errorf("the cluster does not answer: %w", err)
	}
	isKey := func(api kmsg.ApiVersionsResponseApiKey) bool { return api.ApiKey == key.Int16() }
	if !slices.ContainsFunc(versions.ApiKeys, isKey) {
		return fmt.Errorf("the cluster does not serve %s", key.Name())
	}
	return nil
}

func (c *crowd) describeTopic(members int) error {
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &c.topic}}
	response, err := request.RequestWith(c.ctx, c.client)
	if err != nil {
		return fmt.Errorf("describing %s: %w", c.topic, err)
	}
	if len(response.Topics) != 1 || len(response.Topics[0].Partitions) <= members {
		return fmt.Errorf("%s must exist, with more than %d partitions", c.topic, members)
	}
	c.topicID, c.partitions = response.Topics[0].TopicID, len(response.Topics[0].Partitions)
	return nil
}

// newGroup returns a group without members, once its coordinator serves it.
func (c *crowd) newGroup(name string) (*group, error) {
	// Unlike FindCoordinator, this fails until the coordinator has loaded its state.
	describe := kmsg.NewPtrDescribeGroupsRequest()
	describe.Groups = []string{name}
	for {
		answer := c.client.RequestSharded(c.ctx, describe)[0]
		err := answer.Err
		if response, ok := answer.Resp.(*kmsg.DescribeGroupsResponse); ok && len(response.Groups) == 1 {
			err = kerr.ErrorForCode(response.Groups[0].ErrorCode)
		}
		switch {
		case err == nil || errors.Is(err, kerr.GroupIDNotFound):
			return newGroup(c, name, fmt.Sprintf("%s:%d", answer.Meta.Host, answer.Meta.Port)), nil
		case !kerr.IsRetriable(err) || c.ctx.Err() != nil:
			return nil, fmt.Errorf("finding the coordinator of %s: %w", name, err)
		}
		c.pause(100 * time.Millisecond)
	}
}

func (c *crowd) measureHeartbeats(groups []*group, steady time.Duration, r *groupsResult) {
	epochs := make([]int32, len(groups))
	for i, g := range groups {
		epochs[i] = g.newestEpoch()
	}
	c.pause(steady)
	announce("begin")
	c.takeHeartbeats()
	c.pause(steady)
	heartbeatsMs := c.takeHeartbeats()
	announce("end")
	r.Heartbeats, r.HeartbeatP99Ms = len(heartbeatsMs), quantiles(heartbeatsMs)(0.99)
	for i, g := range groups {
		if g.newestEpoch() != epochs[i] {
			r.Disturbed++
		}
	}
}

func (c *crowd) measureRebalances(groups []*group, size int, r *groupsResult) {
	medianMs := func(atOnce, size int, isPrompt bool) float64 {
		// Apache Kafka computes at most one assignment per group and second. A change that follows another one so
		// closely is not the usual case.
		c.pause(time.Second)
		return quantiles(c.timeEach(groups, atOnce, func(g *group) error { return g.resize(size, isPrompt) }))(0.5)
	}
	r.JoinP50Ms = medianMs(len(groups), size+1, false)
	r.LeaveP50Ms = medianMs(len(groups), size, false)
	r.PromptJoinP50Ms = medianMs(1, size+1, true)
	r.PromptLeaveP50Ms = medianMs(1, size, true)
}

// timeEach runs `work` for all groups, so many at once, and returns how many milliseconds each took.
func (c *crowd) timeEach(groups []*group, atOnce int, work func(*group) error) []float64 {
	tookMs := make([]float64, len(groups))
	turns := make(chan struct{}, atOnce)
	var running sync.WaitGroup
	for i, g := range groups {
		turns <- struct{}{}
		running.Go(func() {
			began := time.Now()
			if err := work(g); err != nil {
				c.fail(err)
			}
			tookMs[i] = milliseconds(time.Since(began))
			<-turns
		})
	}
	running.Wait()
	return tookMs
}

func (c *crowd) pause(duration time.Duration) {
	select {
	case <-time.After(duration):
	case <-c.ctx.Done():
	}
}

func (c *crowd) countHeartbeat(took time.Duration) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	c.heartbeatsMs = append(c.heartbeatsMs, milliseconds(took))
}

// takeHeartbeats returns the latencies of all heartbeats since its last call.
func (c *crowd) takeHeartbeats() []float64 {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	taken := c.heartbeatsMs
	c.heartbeatsMs = nil
	return taken
}
