// The command `requests` sends small requests one at a time, so that its caller can count what each costs the cluster.
// Each line of the input is a series in JSON, and gets one line as its response.
//
// The clients behave as Java's do by default: the producer is idempotent and does not compress, consumers have fetch
// sessions, and offsets are committed by a member of a group.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	seriesRecordBytes = 1_000
	seriesTimeout     = 2 * time.Minute
)

// series repeats a step. A step that neither produces nor commits leaves the cluster idle.
type series struct {
	Steps      int `json:"steps"`
	IntervalMs int `json:"interval_ms"`
	// A step sends this many batches of one record together, to the topic's partitions in turn.
	Batches int `json:"batches"`
	// Each consumer reads all partitions, and a step waits until all of them have its records.
	Consumers int  `json:"consumers"`
	Commits   bool `json:"commits"`
}

// requestTally counts the exchanges of all clients, by the key of their API.
type requestTally [kmsg.MaxKey + 1]atomic.Int64

func (t *requestTally) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, _ kgo.BrokerE2E) { t[key].Add(1) }

// take returns the counts since the previous call, by the name of their API.
func (t *requestTally) take() map[string]int64 {
	counts := map[string]int64{}
	for key := range t {
		if count := t[key].Swap(0); count > 0 {
			counts[kmsg.NameForKey(int16(key))] = count
		}
	}
	return counts
}

type requester struct {
	brokers, topic   string
	tally            requestTally
	producer, member *kgo.Client
	consumers        []*kgo.Client
	text             []byte
	// The end offset of each partition.
	ends            []int64
	sent, committed int64
}

func runRequests() (figures, error) {
	r := requester{text: newText(seriesRecordBytes)}
	flag.StringVar(&r.brokers, "brokers", "127.0.0.1:9092", "host:port of the cluster")
	flag.StringVar(&r.topic, "topic", "load", "an existing, empty topic")
	partitions := flag.Int("partitions", 1, "partitions of the topic")
	flag.Parse()
	r.ends = make([]int64, *partitions)
	if err := r.connect(); err != nil {
		return nil, err
	}
	defer r.member.Close()
	for input := json.NewDecoder(os.Stdin); ; {
		var next series
		if err := input.Decode(&next); errors.Is(err, io.EOF) {
			return faults{}, nil
		} else if err != nil {
			return nil, err
		}
		// An idempotent client never gives up a record that it has sent.
		watchdog := time.AfterFunc(seriesTimeout, func() {
			fmt.Fprintf(os.Stderr, "load: %+v has not ended after %s\n", next, seriesTimeout)
			os.Exit(1)
		})
		if err := r.run(next); err != nil {
			return nil, fmt.Errorf("%+v on %s: %w", next, r.topic, err)
		}
		watchdog.Stop()
		_ = json.NewEncoder(os.Stdout).Encode(r.tally.take())
	}
}

func (r *requester) newClient(settings ...kgo.Opt) (*kgo.Client, error) {
	seeds := kgo.SeedBrokers(strings.Split(r.brokers, ",")...)
	return kgo.NewClient(append(settings, seeds, kgo.WithHooks(&r.tally))...)
}

// connect returns when the member has its partitions. It fetches nothing, so that a commit is counted alone.
func (r *requester) connect() (err error) {
	r.producer, err = r.newClient(kgo.DefaultProduceTopic(r.topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ManualFlushing())
	if err != nil {
		return err
	}
	joining, joined := context.WithTimeout(context.Background(), seriesTimeout)
	defer joined()
	r.member, err = r.newClient(kgo.ConsumerGroup(r.topic), kgo.ConsumeTopics(r.topic), kgo.DisableAutoCommit(),
		kgo.OnPartitionsAssigned(func(_ context.Context, member *kgo.Client, _ map[string][]int32) {
			member.PauseFetchTopics(r.topic)
			joined()
		}))
	if err != nil {
		return err
	}
	if <-joining.Done(); errors.Is(joining.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("the group %s has no assignment after %s", r.topic, seriesTimeout)
	}
	return nil
}

func (r *requester) run(s series) error {
	if s.IntervalMs <= 0 {
		return errors.New("the interval must be above 0")
	}
	if err := r.keepConsumers(s.Consumers); err != nil {
		return err
	}
	r.tally.take()
	// A ticker drops the ticks that a slow step has missed, so no burst follows it.
	ticks := time.Tick(time.Duration(s.IntervalMs) * time.Millisecond)
	for range s.Steps {
		if err := r.step(s); err != nil {
			return err
		}
		<-ticks
	}
	return nil
}

// keepConsumers opens or closes consumers until there are so many. New ones start at the ends of the partitions.
func (r *requester) keepConsumers(count int) error {
	for ; len(r.consumers) > count; r.consumers = r.consumers[1:] {
		r.consumers[0].Close()
	}
	for len(r.consumers) < count {
		starts := map[int32]kgo.Offset{}
		for partition, end := range r.ends {
			starts[int32(partition)] = kgo.NewOffset().At(end)
		}
		consumer, err := r.newClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{r.topic: starts}))
		if err != nil {
			return err
		}
		r.consumers = append(r.consumers, consumer)
	}
	return nil
}

func (r *requester) step(s series) error {
	if s.Commits {
		return r.commit()
	}
	results := make(chan error, 1+len(r.consumers))
	for _, consumer := range r.consumers {
		go func() { results <- pollRecords(consumer, s.Batches) }()
	}
	results <- r.produce(s.Batches)
	for range cap(results) {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}

func (r *requester) produce(batches int) error {
	var first kgo.FirstErrPromise
	for range batches {
		partition := r.sent % int64(len(r.ends))
		record := &kgo.Record{
			Partition: int32(partition),
			Key:       strconv.AppendInt(nil, partition, 10),
			Value:     make([]byte, seriesRecordBytes),
		}
		fill(record.Value, 0, uint64(r.sent), r.text)
		r.producer.Produce(context.Background(), record, first.Promise())
		r.sent++
		r.ends[partition]++
	}
	return errors.Join(r.producer.Flush(context.Background()), first.Err())
}

func pollRecords(consumer *kgo.Client, count int) error {
	for count > 0 {
		fetches := consumer.PollFetches(context.Background())
		if err := fetches.Err(); err != nil {
			return err
		}
		count -= fetches.NumRecords()
	}
	return nil
}

func (r *requester) commit() (err error) {
	r.committed++
	offsets := map[string]map[int32]kgo.EpochOffset{r.topic: {0: {Epoch: -1, Offset: r.committed}}}
	r.member.CommitOffsetsSync(context.Background(), offsets,
		func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, failure error) {
			if err = failure; err == nil {
				err = kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode)
			}
		})
	return err
}
