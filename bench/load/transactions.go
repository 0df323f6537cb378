// The command `transactions` measures producers that commit one transaction after the other, and then reads everything
// back with read_committed. Each transaction writes to all partitions of the topic.

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
)

// unmeasured is the number of a producer's first transactions that are left out: they find the coordinator and the
// leaders, and connect to them.
const unmeasured = 5

const retryDelay = 100 * time.Millisecond

type transactionResult struct {
	Transactions int     `json:"transactions"`
	PerSecond    float64 `json:"transactions_per_second"`
	// A commit is what an application waits for, as in Java's commitTransaction: the records are sent, then EndTxn.
	CommitP50Ms float64 `json:"commit_p50_ms"`
	CommitP99Ms float64 `json:"commit_p99_ms"`
	readResult
}

// transactor is one producer with its measurements.
type transactor struct {
	options
	client *kgo.Client
	id     int
	each   int
	text   []byte

	sent      int
	commitsMs []float64
}

func measureTransactions() (figures, error) {
	var o options
	flag.StringVar(&o.brokers, "brokers", "127.0.0.1:9092", "host:port of the cluster")
	flag.StringVar(&o.topic, "topic", "load", "an existing, empty topic")
	flag.IntVar(&o.partitions, "partitions", 6, "partitions of the topic")
	flag.IntVar(&o.producers, "producers", 1, "producer clients, each with its own transactional id")
	flag.IntVar(&o.size, "size", 1024, "bytes per record value, at least 16")
	flag.DurationVar(&o.timeout, "timeout", 10*time.Minute, "time limit for producing, and again for reading back")
	count := flag.Int("transactions", 1000, "transactions per producer")
	each := flag.Int("records-each", 100, "records per transaction")
	older := flag.Bool("older-protocol", false, "add partitions by AddPartitionsToTxn, as clients before KIP-890 do")
	flag.BoolVar(&o.resume, "resume", false, "the topic may have records: skip them")
	o.defineReplicasFlag()
	o.defineFlags()
	flag.Parse()
	if o.size < headerSize || min(o.producers, o.partitions, *count, *each) < 1 {
		return nil, errors.New("-size must be at least 16, the other counts at least 1")
	}
	o.records = o.producers * (unmeasured + *count) * *each
	if err := o.findStarts(); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(context.Background(), o.timeout)
	defer cancel()
	var all []*transactor
	for id := range o.producers {
		client, err := transactionalClient(ctx, o, id, *older)
		if err != nil {
			return nil, err
		}
		defer client.Close()
		all = append(all, &transactor{options: o, client: client, id: id, each: *each, text: newText(o.size)})
	}
	if err := commitAll(ctx, all, unmeasured); err != nil {
		return nil, err
	}
	if err := awaitReplicas(ctx, all[0].client, o); err != nil {
		return nil, err
	}
	announce("begin")
	started := time.Now()
	if err := commitAll(ctx, all, *count); err != nil {
		return nil, err
	}
	if err := awaitReplicas(ctx, all[0].client, o); err != nil {
		return nil, err
	}
	r := transactionResult{Transactions: o.producers * *count}
	r.PerSecond = float64(r.Transactions) / time.Since(started).Seconds()
	announce("end")

	var commitsMs []float64
	for _, t := range all {
		commitsMs = append(commitsMs, t.commitsMs[unmeasured:]...)
	}
	commit := quantiles(commitsMs)
	r.CommitP50Ms, r.CommitP99Ms = commit(0.5), commit(0.99)
	err := readBack(o, &r.readResult, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	return r, err
}

func transactionalClient(ctx context.Context, o options, id int, older bool) (*kgo.Client, error) {
	settings := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(o.brokers, ",")...),
		kgo.TransactionalID(fmt.Sprintf("%s-%d", o.topic, id)),
		// One batch per partition and transaction, however the client's threads are scheduled.
		kgo.ManualFlushing(),
		// As Java's retry.backoff.ms. By default, one CONCURRENT_TRANSACTIONS can stop a producer for seconds.
		kgo.MetadataMinAge(retryDelay),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryDelay }),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.DefaultProduceTopic(o.topic),
	}
	if older {
		settings = append(settings, kgo.MaxVersions(kversion.V3_9_0()))
	}
	client, err := o.newClient(settings...)
	if err != nil {
		return nil, err
	}
	// The client learns from the first answer whether the cluster has the protocol of KIP-890.
	if err := client.Ping(ctx); err != nil {
		client.Close()
		return nil, fmt.Errorf("cluster at %s does not answer: %w", o.brokers, err)
	}
	return client, nil
}

// commitAll has all producers commit so many transactions each.
func commitAll(ctx context.Context, all []*transactor, count int) error {
	failures := make([]error, len(all))
	var running sync.WaitGroup
	for i, t := range all {
		running.Go(func() {
			for n := 0; n < count && failures[i] == nil; n++ {
				failures[i] = t.commitOne(ctx)
			}
		})
	}
	running.Wait()
	return errors.Join(failures...)
}

func (t *transactor) commitOne(ctx context.Context) error {
	if err := t.client.BeginTransaction(); err != nil {
		return fmt.Errorf("beginning a transaction: %w", err)
	}
	acks := kgo.AbortingFirstErrPromise(t.client)
	values := make([]byte, t.each*t.size)
	for value := range slices.Chunk(values, t.size) {
		fill(value, uint32(t.id), uint64(t.sent), t.text)
		t.client.Produce(ctx, &kgo.Record{Value: value, Partition: int32(t.sent % t.partitions)}, acks.Promise())
		t.sent++
	}
	began := time.Now()
	// After a flush that has timed out, the remaining acks never arrive.
	if err := t.client.Flush(ctx); err != nil {
		return fmt.Errorf("sending the records of a transaction: %w", err)
	}
	if err := acks.Err(); err != nil {
		return fmt.Errorf("producing in a transaction: %w", err)
	}
	if err := t.client.EndTransaction(ctx, kgo.TryCommit); err != nil {
		return fmt.Errorf("committing a transaction: %w", err)
	}
	t.commitsMs = append(t.commitsMs, milliseconds(time.Since(began)))
	return nil
}
