// An idempotent producer that sends as fast as acks arrive, or at a fixed rate.
//
// At a fixed rate, a latency counts from the time at which the record was due. A cluster that stalls therefore shows in
// the latency of all records that had to wait, not only of those in flight.

package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// Without -lead-in, latencies leave out the first of so many parts of the records.
	warmUpShare = 10
	keyCount    = 100_000
)

var (
	codecs = map[string]kgo.CompressionCodec{
		"none":   kgo.NoCompression(),
		"gzip":   kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(),
		"lz4":    kgo.Lz4Compression(),
		"zstd":   kgo.ZstdCompression(),
	}
	origin = time.Now()
)

type producer struct {
	options
	id     int
	client *kgo.Client
	sent   int
	// By record: when it was due, since `origin`, and how long its ack took from then.
	due         []atomic.Int64
	latenciesMs []float64
	failure     atomic.Pointer[error]
}

// newProducer returns a producer that is connected.
func newProducer(ctx context.Context, o options, id int) (*producer, error) {
	settings := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(o.brokers, ",")...),
		kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.ProducerLinger(o.linger),
		kgo.ProducerBatchCompression(codecs[o.compression]),
		kgo.MaxBufferedRecords(o.inFlight + 1),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.DefaultProduceTopic(o.topic),
		kgo.ProducerBatchMaxBytes(int32(o.batchBytes)),
	}
	if o.acks == 1 {
		settings = append(settings,
			kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(5))
	}
	if o.keyed {
		settings = append(settings, kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil)))
	}
	client, err := o.newClient(append(settings, o.retries()...)...)
	if err != nil {
		return nil, err
	}
	if _, _, err := client.ProducerID(ctx); err != nil {
		client.Close()
		return nil, fmt.Errorf("cluster at %s gives no producer id: %w", o.brokers, err)
	}
	count := o.share(id)
	due, latenciesMs := make([]atomic.Int64, count), make([]float64, count)
	return &producer{options: o, id: id, client: client, due: due, latenciesMs: latenciesMs}, nil
}

// unmeasured returns how many of so many records the latencies leave out.
func (p *producer) unmeasured(count int) int { return cmp.Or(p.leadIn, count/warmUpShare) }

func (p *producer) isMeasured(number int) bool { return number >= p.unmeasured(len(p.due)) }

// age returns the milliseconds since a record was due.
func (p *producer) age(number int) float64 {
	return milliseconds(time.Since(origin) - time.Duration(p.due[number].Load()))
}

// run sends all records, and waits for their acks. Values are reused, so the client's memory does not grow.
func (p *producer) run(ctx context.Context, started time.Time, text []byte) {
	prefix := p.prefix()
	free := make(chan []byte, p.inFlight)
	for range min(p.inFlight, len(p.due)) {
		value := make([]byte, len(prefix)+p.size)
		copy(value, prefix)
		free <- value
	}
	var pending sync.WaitGroup
	for number := range p.due {
		value := <-free
		due := p.awaitTurn(started, number)
		if p.duration > 0 && number > 0 && due.Sub(started) > p.duration {
			break
		}
		p.sent++
		p.due[number].Store(int64(due.Sub(origin)))
		fill(value[len(prefix):], uint32(p.id), uint64(number), text)
		pending.Add(1)
		record := &kgo.Record{Value: value, Partition: int32((p.id*p.apart + number/p.inARow) % p.partitions)}
		if p.keyed {
			record.Key = binary.BigEndian.AppendUint64(nil, uint64(number%keyCount))
		}
		p.client.Produce(ctx, record, func(_ *kgo.Record, err error) {
			p.latenciesMs[number] = p.age(number)
			if err != nil {
				failure := err
				p.failure.CompareAndSwap(nil, &failure)
			}
			free <- value
			pending.Done()
		})
	}
	pending.Wait()
}

// awaitTurn waits until a record is due, and returns that time.
func (p *producer) awaitTurn(started time.Time, number int) time.Time {
	if p.rate == 0 {
		return time.Now()
	}
	if p.round > 1 {
		number -= number % p.round
	}
	due := started.Add(time.Duration(number*p.producers+p.id) * time.Second / time.Duration(p.rate))
	for wait := time.Until(due); wait > 0; wait = time.Until(due) {
		if p.producers > 1 {
			time.Sleep(wait)
			continue
		}
		// Go's timers are up to a millisecond late, which would count as latency. This call takes a thread.
		span := syscall.NsecToTimespec(int64(wait))
		_ = syscall.Nanosleep(&span, nil)
	}
	return due
}
