// The command `script` writes to an empty topic of one partition for as long as its caller needs, and checks records.
// Each line of the input is a request in JSON, and gets one line as its response.
//
// One idempotent producer writes all records, so the number in a record must be its offset.

package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	scriptRecordMaxBytes = 900_000
	scriptBufferBytes    = 32 << 20
	describeTimeout      = time.Second
	// A check takes the remaining records for lost when none has arrived for this long.
	checkPatience = time.Minute
)

type scriptRequest struct {
	// Action is write, pace, check or describe.
	Action  string `json:"action"`
	Size    int    `json:"size"`
	Records int    `json:"records"`
	Rate    int    `json:"rate"`
	From    int    `json:"from"`
}

// phaseResult describes the records of one phase. All of them are acknowledged.
type phaseResult struct {
	Records int     `json:"records"`
	Bytes   int     `json:"bytes"`
	P99Ms   float64 `json:"p99_ms"`
	MaxMs   float64 `json:"max_ms"`
}

// partitionState has no replicas if the cluster has not responded in time.
type partitionState struct {
	Leader   int32   `json:"leader"`
	Replicas []int32 `json:"replicas"`
	ISR      []int32 `json:"isr"`
}

// phase is a series of records of one size. A latency counts from the time at which its record was due.
type phase struct {
	size        int
	pending     sync.WaitGroup
	lock        sync.Mutex
	latenciesMs []float64
	failure     error
}

type script struct {
	options
	client *kgo.Client
	text   []byte
	sent   uint64
	// endPhase stops the paced phase, and returns it when all records that were due are sent.
	endPhase func(end time.Time) *phase
}

func runScript() (figures, error) {
	s := script{text: newText(scriptRecordMaxBytes), endPhase: func(time.Time) *phase { return &phase{} }}
	flag.StringVar(&s.brokers, "brokers", "127.0.0.1:9092", "host:port of the cluster")
	flag.StringVar(&s.topic, "topic", "load", "an existing, empty topic of one partition")
	flag.DurationVar(&s.timeout, "timeout", 20*time.Minute, "time limit for each request")
	flag.DurationVar(&s.backoff, "backoff", 100*time.Millisecond, "clients retry and refresh metadata after this long")
	s.defineFlags()
	flag.Parse()
	var err error
	s.client, err = s.newClient(append(s.retries(), kgo.SeedBrokers(strings.Split(s.brokers, ",")...),
		kgo.DefaultProduceTopic(s.topic), kgo.ProducerLinger(0), kgo.MaxBufferedBytes(scriptBufferBytes),
		kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	if err != nil {
		return nil, err
	}
	defer s.client.Close()
	for requests := json.NewDecoder(os.Stdin); ; {
		var request scriptRequest
		if err := requests.Decode(&request); errors.Is(err, io.EOF) {
			return faults{}, nil
		} else if err != nil {
			return nil, err
		}
		// An idempotent client never gives up a record that it has sent.
		watchdog := time.AfterFunc(s.timeout, func() {
			fmt.Fprintf(os.Stderr, "load: %s has not ended after %s\n", request.Action, s.timeout)
			os.Exit(1)
		})
		response, err := s.serve(request)
		watchdog.Stop()
		if err != nil {
			return nil, fmt.Errorf("%s on %s: %w", request.Action, s.topic, err)
		}
		_ = json.NewEncoder(os.Stdout).Encode(response)
	}
}

func (s *script) serve(request scriptRequest) (any, error) {
	isWriting := request.Action == "write" || request.Rate > 0
	if isWriting && (request.Size < headerSize || request.Size > scriptRecordMaxBytes) {
		return nil, fmt.Errorf("the size must be from %d to %d", headerSize, scriptRecordMaxBytes)
	}
	switch request.Action {
	case "write":
		return s.write(request.Size, request.Records)
	case "pace":
		return s.pace(request.Size, request.Rate)
	case "check":
		return s.check(request.From, request.From+request.Records)
	case "describe":
		return s.describe(), nil
	}
	return nil, errors.New("no such action")
}

// write sends records as fast as the cluster takes them. No paced phase may be running.
func (s *script) write(size, records int) (phaseResult, error) {
	p := &phase{size: size}
	for range records {
		s.send(p, time.Now())
	}
	return p.result()
}

// pace begins a phase with so many records a second, or a pause. It returns the result of the phase that this ends.
func (s *script) pace(size, rate int) (phaseResult, error) {
	began := time.Now()
	ended := s.endPhase(began)
	p, ends, isSent := &phase{size: size}, make(chan time.Time, 1), make(chan struct{})
	s.endPhase = func(end time.Time) *phase {
		ends <- end
		<-isSent
		return p
	}
	go func() {
		defer close(isSent)
		var end time.Time
		for count := 0; rate > 0; count++ {
			due := began.Add(time.Duration(count) * time.Second / time.Duration(rate))
			if end.IsZero() {
				select {
				case end = <-ends:
				case <-time.After(time.Until(due)):
				}
			}
			if !end.IsZero() && due.After(end) {
				return
			}
			s.send(p, due)
		}
	}()
	return ended.result()
}

func (s *script) send(p *phase, due time.Time) {
	value := make([]byte, p.size)
	fill(value, 0, s.sent, s.text)
	s.sent++
	p.pending.Add(1)
	s.client.Produce(context.Background(), &kgo.Record{Value: value}, func(_ *kgo.Record, err error) {
		defer p.pending.Done()
		p.lock.Lock()
		defer p.lock.Unlock()
		p.latenciesMs = append(p.latenciesMs, milliseconds(time.Since(due)))
		if p.failure == nil {
			p.failure = err
		}
	})
}

func (p *phase) result() (phaseResult, error) {
	p.pending.Wait()
	count, at := len(p.latenciesMs), quantiles(p.latenciesMs)
	return phaseResult{count, count * p.size, at(0.99), at(1)}, p.failure
}

// check reads a range of offsets from the leader. A record at another offset than its number counts as reordered.
func (s *script) check(from, to int) (faults, error) {
	start := map[string]map[int32]kgo.Offset{s.topic: {0: kgo.NewOffset().At(int64(from))}}
	reader, err := s.newClient(append(s.retries(), kgo.SeedBrokers(strings.Split(s.brokers, ",")...),
		kgo.ConsumePartitions(start), kgo.ConsumeResetOffset(kgo.NoResetOffset()))...)
	if err != nil {
		return faults{}, err
	}
	defer reader.Close()
	found := faults{Lost: to - from}
	for next := int64(from); next < int64(to); {
		ctx, cancel := context.WithTimeout(context.Background(), checkPatience)
		fetches := reader.PollFetches(ctx)
		cancel()
		if err := fetches.Err(); errors.Is(err, context.DeadlineExceeded) {
			break
		} else if err != nil {
			return found, err
		}
		fetches.EachRecord(func(record *kgo.Record) {
			next = record.Offset + 1
			switch value := record.Value; {
			case record.Offset >= int64(to):
			case !isIntact(value):
				found.Corrupt++
			case binary.BigEndian.Uint64(value[4:]) != uint64(record.Offset):
				found.Reordered++
			default:
				found.Lost--
			}
		})
	}
	return found, nil
}

func isIntact(value []byte) bool {
	return len(value) >= headerSize && crc32.ChecksumIEEE(value[headerSize:]) == binary.BigEndian.Uint32(value[12:])
}

func (s *script) describe() partitionState {
	ctx, cancel := context.WithTimeout(context.Background(), describeTimeout)
	defer cancel()
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &s.topic}}
	response, err := request.RequestWith(ctx, s.client)
	if err != nil || len(response.Topics) != 1 || len(response.Topics[0].Partitions) != 1 {
		return partitionState{Leader: -1}
	}
	partition := response.Topics[0].Partitions[0]
	return partitionState{partition.Leader, partition.Replicas, partition.ISR}
}
