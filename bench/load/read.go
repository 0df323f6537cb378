// The command `read` reads and checks a topic that `records` has written. `probe` measures the time of small fetches.

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const probePause = 10 * time.Millisecond

type rereadResult struct {
	MB float64 `json:"mb"`
	readResult
}

func (o *options) defineReaderFlags() {
	flag.StringVar(&o.brokers, "brokers", "127.0.0.1:9092", "host:port of the cluster")
	flag.StringVar(&o.topic, "topic", "load", "a topic that the command records has written")
	flag.DurationVar(&o.timeout, "timeout", 2*time.Minute, "time limit")
	o.defineFlags()
}

func measureRead() (figures, error) {
	var o options
	o.defineReaderFlags()
	flag.IntVar(&o.producers, "producers", 1, "producers that have written the topic")
	flag.IntVar(&o.records, "records", 100000, "records in the topic")
	flag.IntVar(&o.size, "size", 1024, "bytes per record value")
	flag.IntVar(&o.fetchBytes, "fetch-bytes", defaultFetchBytes, "limit of a fetch")
	partitionBytes := flag.Int("partition-bytes", 1<<20, "limit of a fetch for each partition")
	isShared := flag.Bool("share", false, "read as the only worker of a share group")
	flag.Parse()
	if o.size < headerSize || min(o.records, o.producers) < 1 {
		return nil, errors.New("-size must be at least 16, the other counts at least 1")
	}
	r := &rereadResult{MB: float64(o.records) * float64(o.size) / 1e6}
	settings := []kgo.Opt{kgo.FetchMaxPartitionBytes(int32(*partitionBytes))}
	if *isShared {
		if err := startSharingAtBeginning(o); err != nil {
			return nil, fmt.Errorf("configuring the share group %s: %w", o.topic, err)
		}
		settings = append(settings, kgo.ShareGroup(o.topic))
	}
	announce("begin")
	return r, readBack(o, &r.readResult, settings...)
}

// startSharingAtBeginning configures the share group that has the topic's name. By default, it would skip the backlog.
func startSharingAtBeginning(o options) error {
	ctx, cancel := context.WithTimeout(context.Background(), o.timeout)
	defer cancel()
	client, err := o.newClient(kgo.SeedBrokers(strings.Split(o.brokers, ",")...))
	if err != nil {
		return err
	}
	defer client.Close()
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: o.topic,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "share.auto.offset.reset", Value: new("earliest")},
		},
	}}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(response.Resources[0].ErrorCode)
}

type probeResult struct {
	Fetches int     `json:"fetches"`
	P50Ms   float64 `json:"fetch_p50_ms"`
	P99Ms   float64 `json:"fetch_p99_ms"`
	MaxMs   float64 `json:"fetch_max_ms"`
}

func (probeResult) isSound() bool { return true }

func measureProbe() (figures, error) {
	var o options
	o.defineReaderFlags()
	flag.DurationVar(&o.duration, "duration", 5*time.Second, "how long to fetch the first batch of partition 0")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), o.duration+o.timeout)
	defer cancel()
	client, err := o.newClient(kgo.SeedBrokers(strings.Split(o.brokers, ",")...))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	fetch, err := firstBatchFetcher(ctx, client, o.topic)
	if err == nil {
		// The first fetch opens connections.
		err = fetch()
	}
	announce("begin")
	var timesMs []float64
	for end := time.Now().Add(o.duration); err == nil && time.Now().Before(end); time.Sleep(probePause) {
		started := time.Now()
		err = fetch()
		timesMs = append(timesMs, milliseconds(time.Since(started)))
	}
	if err != nil {
		return nil, fmt.Errorf("fetching from %s: %w", o.topic, err)
	}
	at := quantiles(timesMs)
	return probeResult{len(timesMs), at(0.5), at(0.99), at(1)}, nil
}

func firstBatchFetcher(ctx context.Context, client *kgo.Client, name string) (func() error, error) {
	lookUp := kmsg.NewPtrMetadataRequest()
	lookUp.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	metadata, err := lookUp.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	topic := metadata.Topics[0]
	var leader *kgo.Broker
	for _, partition := range topic.Partitions {
		if partition.Partition == 0 {
			leader = client.Broker(int(partition.Leader))
		}
	}
	if leader == nil {
		return nil, errors.Join(errors.New("no partition 0"), kerr.ErrorForCode(topic.ErrorCode))
	}
	partitions := []kmsg.FetchRequestTopicPartition{kmsg.NewFetchRequestTopicPartition()}
	partitions[0].PartitionMaxBytes = 1024
	request := kmsg.NewPtrFetchRequest()
	request.MinBytes, request.MaxWaitMillis = 1, 10_000
	request.Topics = []kmsg.FetchRequestTopic{{Topic: name, TopicID: topic.TopicID, Partitions: partitions}}
	return func() error {
		response, err := request.RequestWith(ctx, leader)
		if err != nil {
			return err
		}
		if len(response.Topics) == 0 {
			return errors.Join(errors.New("empty response"), kerr.ErrorForCode(response.ErrorCode))
		}
		if found := response.Topics[0].Partitions[0]; len(found.RecordBatches) == 0 {
			return errors.Join(errors.New("no records"), kerr.ErrorForCode(found.ErrorCode))
		}
		return nil
	}, nil
}
