// Consumers that check every record: one that reads a topic back, and groups that tail it.

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const defaultFetchBytes = 64 << 20

// readResult is what reading back has found.
type readResult struct {
	ReadMBPerSec float64 `json:"read_mb_per_second"`
	faults
}

func newReader(o options, more ...kgo.Opt) (*kgo.Client, error) {
	partitions := kgo.ConsumeTopics(o.topic)
	if o.starts != nil {
		partitions = kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{o.topic: o.starts})
	}
	more = append(more, o.retries()...)
	return o.newClient(append(more,
		kgo.SeedBrokers(strings.Split(cmp.Or(o.readFrom, o.brokers), ",")...),
		partitions,
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxBytes(int32(cmp.Or(o.fetchBytes, defaultFetchBytes))),
	)...)
}

// readAll calls `arrived` for each record, until none is missing or the context ends.
func readAll(ctx context.Context, o options, client *kgo.Client, arrived func(uint32, uint64)) (faults, error) {
	check := newCheck(o)
	for check.Lost > check.Corrupt {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			break
		}
		if err := fetches.Err(); err != nil {
			return check.faults, fmt.Errorf("reading %s: %w", o.topic, err)
		}
		fetches.EachRecord(func(record *kgo.Record) {
			if producer, number, isNew := check.see(record); isNew {
				arrived(producer, number)
			}
		})
	}
	return check.faults, nil
}

func readBack(o options, r *readResult, more ...kgo.Opt) error {
	ctx, cancel := context.WithTimeout(context.Background(), o.timeout)
	defer cancel()
	client, err := newReader(o, more...)
	if err != nil {
		return err
	}
	defer client.Close()
	started := time.Now()
	found, err := readAll(ctx, o, client, func(uint32, uint64) {})
	r.ReadMBPerSec = float64(o.records-found.Lost) * float64(o.size) / time.Since(started).Seconds() / 1e6
	r.add(found)
	return err
}

// tails are consumers that read while the producers write. Each has a group of its own, or none.
type tails struct {
	running sync.WaitGroup
	lock    sync.Mutex
	faults
	// From the time at which a record was due until it arrived.
	delaysMs []float64
	failures []error
}

// startTails returns when every group has its partitions.
func startTails(ctx context.Context, o options, producers []*producer) (*tails, error) {
	t := &tails{}
	if o.follow {
		client, err := newFollower(ctx, o)
		if err != nil {
			return nil, err
		}
		t.running.Go(func() { t.follow(ctx, o, client, producers) })
	}
	assigned := make(chan struct{}, o.groups)
	for group := range o.groups {
		report := sync.OnceFunc(func() { assigned <- struct{}{} })
		client, err := newReader(o,
			kgo.ConsumerGroup(fmt.Sprintf("%s-%d", o.topic, group)),
			kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { report() }))
		if err != nil {
			return nil, err
		}
		t.running.Go(func() {
			// A consumer may fail before it has partitions.
			defer report()
			t.follow(ctx, o, client, producers)
		})
	}
	for range o.groups {
		select {
		case <-assigned:
		case <-ctx.Done():
			return nil, errors.New("a consumer group got no partitions")
		}
	}
	t.lock.Lock()
	defer t.lock.Unlock()
	return t, errors.Join(t.failures...)
}

// newFollower returns a consumer that has read the primers of every partition, so its fetch sessions are complete.
func newFollower(ctx context.Context, o options) (*kgo.Client, error) {
	client, err := newReader(o)
	if err != nil {
		return nil, err
	}
	for primers := 0; primers < o.partitions*o.producers; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			client.Close()
			return nil, fmt.Errorf("reading the primers of %s: %w", o.topic, err)
		}
		primers += fetches.NumRecords()
	}
	return client, nil
}

func (t *tails) follow(ctx context.Context, o options, client *kgo.Client, producers []*producer) {
	defer client.Close()
	var delaysMs []float64
	found, err := readAll(ctx, o, client, func(producer uint32, number uint64) {
		if p := producers[producer]; p.isMeasured(int(number)) {
			delaysMs = append(delaysMs, p.age(int(number)))
		}
	})
	t.lock.Lock()
	defer t.lock.Unlock()
	t.add(found)
	t.delaysMs = append(t.delaysMs, delaysMs...)
	t.failures = append(t.failures, err)
}

func (t *tails) wait() error {
	t.running.Wait()
	return errors.Join(t.failures...)
}
