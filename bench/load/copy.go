// The command `copy` measures how fast a topic grows while a backlog that `records` has written is copied into it, and
// then reads the copy back. The time before the first record arrives is left out.

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const lookInterval = 20 * time.Millisecond

type copyResult struct {
	MB       float64 `json:"mb"`
	MBPerSec float64 `json:"mb_per_second"`
	readResult
}

func measureCopy() (figures, error) {
	o := options{producers: 1}
	flag.StringVar(&o.brokers, "brokers", "127.0.0.1:9092", "host:port of the cluster that gets the copy")
	flag.StringVar(&o.topic, "topic", "load", "name of the copy")
	flag.IntVar(&o.partitions, "partitions", 6, "partitions of the topic")
	flag.IntVar(&o.records, "records", 100000, "records of the backlog, from one producer")
	flag.IntVar(&o.size, "size", 1024, "bytes per record value")
	flag.DurationVar(&o.timeout, "timeout", 2*time.Minute, "time limit for the copy, and again for reading back")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), o.timeout)
	defer cancel()
	client, err := o.newClient(
		kgo.SeedBrokers(strings.Split(o.brokers, ",")...), kgo.MetadataMinAge(lookInterval), kgo.RequestRetries(0))
	if err != nil {
		return nil, err
	}
	defer client.Close()

	announce("watching")
	before, err := awaitRecords(ctx, client, o, 1)
	if err != nil {
		return nil, err
	}
	if before >= o.records {
		return nil, errors.New("the copy was too fast to be measured: use more records")
	}
	announce("begin")
	started := time.Now()
	if _, err := awaitRecords(ctx, client, o, o.records); err != nil {
		return nil, err
	}
	announce("end")
	r := &copyResult{MB: float64(o.records-before) * float64(o.size) / 1e6}
	r.MBPerSec = r.MB / time.Since(started).Seconds()
	return r, readBack(o, &r.readResult)
}

// awaitRecords returns the number of records in the topic, once there are at least so many.
func awaitRecords(ctx context.Context, client *kgo.Client, o options, count int) (int, error) {
	for ctx.Err() == nil {
		if sum, isComplete := sumOfEnds(ctx, client, o); isComplete && sum >= count {
			return sum, nil
		}
		time.Sleep(lookInterval)
	}
	return 0, fmt.Errorf("waiting for %d records in %s: %w", count, o.topic, ctx.Err())
}
