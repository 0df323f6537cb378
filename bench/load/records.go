// The command `records` measures producing, optionally with groups that tail the topic, and then reads everything back.

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

type options struct {
	access
	brokers     string
	readFrom    string
	fsync       bool
	prime       bool
	replicas    int
	topic       string
	partitions  int
	producers   int
	groups      int
	records     int
	size        int
	rate        int
	linger      time.Duration
	compression string
	inFlight    int
	acks        int
	batchBytes  int
	inARow      int
	apart       int
	round       int
	fetchBytes  int
	duration    time.Duration
	timeout     time.Duration
	resume      bool
	follow      bool
	schemaID    int
	config      string
	keyed       bool
	leadIn      int
	backoff     time.Duration
	// Where readers start in each partition. If nil, they read the whole topic.
	starts map[int32]kgo.Offset
}

// share is the number of records that a producer sends.
func (o options) share(producer int) int {
	count := o.records / o.producers
	if producer < o.records%o.producers {
		count++
	}
	return count
}

// retries returns a client's settings for -backoff. By default, franz-go can take 5 s to find a new leader.
func (o options) retries() []kgo.Opt {
	if o.backoff == 0 {
		return nil
	}
	return []kgo.Opt{
		kgo.MetadataMinAge(o.backoff),
		kgo.RetryBackoffFn(func(int) time.Duration { return o.backoff }),
		// Only time limits end the retries. With a short backoff, the usual counts run out while a coordinator loads.
		kgo.RequestRetries(math.MaxInt32),
		kgo.UnknownTopicRetries(-1),
	}
}

type result struct {
	Records       int     `json:"records"`
	MB            float64 `json:"mb"`
	RecordsPerSec float64 `json:"records_per_second"`
	MBPerSec      float64 `json:"mb_per_second"`
	P50Ms         float64 `json:"ack_p50_ms"`
	P99Ms         float64 `json:"ack_p99_ms"`
	P999Ms        float64 `json:"ack_p999_ms"`
	MaxMs         float64 `json:"ack_max_ms"`
	TailP50Ms     float64 `json:"tail_p50_ms"`
	TailP99Ms     float64 `json:"tail_p99_ms"`
	TailP999Ms    float64 `json:"tail_p999_ms"`
	// From the last ack until all replicas had every record.
	CatchUpMs float64 `json:"catch_up_ms"`
	readResult
}

func measureRecords() (figures, error) {
	var o options
	flag.StringVar(&o.brokers, "brokers", "127.0.0.1:9092", "host:port of the cluster")
	flag.StringVar(&o.readFrom, "read-from", "", "host:port of another cluster, whose copy of the topic is read")
	flag.StringVar(&o.topic, "topic", "load", "an existing, empty topic")
	flag.IntVar(&o.partitions, "partitions", 6, "partitions of the topic")
	flag.IntVar(&o.producers, "producers", 1, "producer clients, each with its own connections")
	flag.IntVar(&o.groups, "groups", 0, "consumer groups that read meanwhile")
	flag.IntVar(&o.records, "records", 100000, "total records")
	flag.IntVar(&o.size, "size", 1024, "bytes per record value, at least 16")
	flag.IntVar(&o.rate, "rate", 0, "total records per second; 0: as fast as acks arrive")
	flag.DurationVar(&o.linger, "linger", 5*time.Millisecond, "how long a batch waits to fill")
	flag.StringVar(&o.compression, "compression", "none", "none, gzip, snappy, lz4 or zstd")
	flag.IntVar(&o.inFlight, "in-flight", 20000, "records waiting for their ack, per producer")
	flag.DurationVar(&o.timeout, "timeout", 10*time.Minute, "time limit for producing, and again for reading back")
	flag.IntVar(&o.acks, "acks", -1, "-1: all replicas; 1: the leader, without idempotence")
	flag.IntVar(&o.batchBytes, "batch-bytes", 1_000_012, "limit of a batch")
	flag.IntVar(&o.inARow, "in-a-row", 1, "records that go to one partition before the next has its turn")
	flag.IntVar(&o.apart, "apart", 1, "each producer starts this many partitions after the one before")
	flag.IntVar(&o.round, "round", 1, "with -rate: records of a producer that are due at the same time")
	flag.DurationVar(&o.duration, "duration", 0, "send no more records after this long; 0: send all")
	flag.BoolVar(&o.resume, "resume", false, "skip the records that the topic has; each producer first primes all partitions")
	flag.BoolVar(&o.follow, "follow", false, "one consumer without a group reads meanwhile; needs -resume")
	flag.IntVar(&o.schemaID, "schema-id", 0, "write Avro records, each behind a prefix with this id")
	flag.BoolVar(&o.keyed, "keyed", false, "records have keys, whose hash chooses the partition")
	flag.IntVar(&o.leadIn, "lead-in", 0, "latencies leave out so many first records of each producer; 0: a tenth")
	flag.DurationVar(&o.backoff, "backoff", 0, "clients retry and refresh metadata after this long; 0: as franz-go")
	reads := flag.Bool("read", true, "read the records back; otherwise that is left to the command read")
	o.defineReplicasFlag()
	o.defineFlags()
	flag.Parse()
	if o.size < headerSize || min(o.records, o.producers, o.partitions, o.inFlight, o.inARow, o.apart) < 1 {
		return nil, errors.New("-size must be at least 16, the other counts at least 1")
	}
	if _, isKnown := codecs[o.compression]; !isKnown {
		return nil, errors.New("-compression must be none, gzip, snappy, lz4 or zstd")
	}
	if o.schemaID != 0 && (o.size <= headerSize+visitSizeMax || textSize%o.size != 0) {
		return nil, errors.New("-schema-id needs a -size that is a power of two, from 64 to 4 MiB")
	}
	if o.acks != -1 && o.acks != 1 {
		return nil, errors.New("-acks must be -1 or 1")
	}
	if o.duration > 0 && (o.producers > 1 || o.groups > 0 || o.follow) {
		return nil, errors.New("-duration needs one producer, and no consumer that reads meanwhile")
	}
	if o.resume && o.groups > 0 || o.follow && !o.resume {
		return nil, errors.New("-follow needs -resume, and -groups cannot have it")
	}
	if o.keyed && o.resume {
		return nil, errors.New("-keyed cannot have -resume: create the topic with -prime")
	}
	if o.leadIn < 0 || o.leadIn > 0 && (o.leadIn >= o.records/o.producers || o.duration > 0) {
		return nil, errors.New("-lead-in must leave records to measure, and cannot have -duration")
	}
	if err := o.findStarts(); err != nil {
		return nil, err
	}
	r := &result{}
	if err := produce(o, r); err != nil {
		return nil, err
	}
	if !*reads {
		return r, nil
	}
	o.records = r.Records
	return r, readBack(o, &r.readResult)
}

func produce(o options, r *result) error {
	ctx, cancel := context.WithTimeout(context.Background(), o.timeout)
	defer cancel()
	// An idempotent client never gives up a record that it has sent, whatever its context says.
	defer time.AfterFunc(o.timeout+5*time.Second, func() {
		fmt.Fprintf(os.Stderr, "load: records to %s are not acknowledged after %s\n", o.topic, o.timeout)
		os.Exit(1)
	}).Stop()
	var producers []*producer
	for id := range o.producers {
		p, err := newProducer(ctx, o, id)
		if err != nil {
			return err
		}
		defer p.client.Close()
		producers = append(producers, p)
		if o.resume {
			if err := prime(ctx, p.client, o); err != nil {
				return fmt.Errorf("priming %s: %w", o.topic, err)
			}
		}
	}
	tails, err := startTails(ctx, o, producers)
	if err != nil {
		return err
	}
	text := newText(o.size)
	if o.schemaID != 0 {
		text = newAvroText(o.size)
	}
	if err := awaitReplicas(ctx, producers[0].client, o); err != nil {
		return err
	}

	announce("begin")
	started := time.Now()
	var running sync.WaitGroup
	for _, p := range producers {
		running.Go(func() { p.run(ctx, started, text) })
	}
	running.Wait()
	for _, p := range producers {
		if failure := p.failure.Load(); failure != nil {
			return fmt.Errorf("producing to %s: %w", o.topic, *failure)
		}
	}
	acknowledged := time.Now()
	if err := awaitReplicas(ctx, producers[0].client, o); err != nil {
		return err
	}
	r.CatchUpMs = milliseconds(time.Since(acknowledged))
	seconds := time.Since(started).Seconds()
	var latenciesMs []float64
	for _, p := range producers {
		latenciesMs = append(latenciesMs, p.latenciesMs[p.unmeasured(p.sent):p.sent]...)
		r.Records += p.sent
	}
	err = tails.wait()
	announce("end")

	r.MB = float64(r.Records) * float64(o.size) / 1e6
	r.RecordsPerSec, r.MBPerSec = float64(r.Records)/seconds, r.MB/seconds
	ack, tail := quantiles(latenciesMs), quantiles(tails.delaysMs)
	r.P50Ms, r.P99Ms, r.P999Ms, r.MaxMs = ack(0.5), ack(0.99), ack(0.999), ack(1)
	r.TailP50Ms, r.TailP99Ms, r.TailP999Ms = tail(0.5), tail(0.99), tail(0.999)
	r.add(tails.faults)
	return err
}
