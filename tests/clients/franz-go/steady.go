// The steady program of franz-go. tests/clients/README.md describes it.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const steadyPartitions = 3

func steady(ctx context.Context, args []string) error {
	if len(args) != 3 {
		return fmt.Errorf("expected BOOTSTRAP TOPIC PAUSE-MS, got %q", args)
	}
	bootstrap, topic := kgo.SeedBrokers(args[0]), args[1]
	pause, err := time.ParseDuration(args[2] + "ms")
	if err != nil {
		return err
	}
	producer, err := kgo.NewClient(bootstrap, kgo.Dialer(dial), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	writing, stop := context.WithCancel(ctx)
	go func() {
		_, _ = os.Stdin.Read(make([]byte, 1))
		stop()
	}()
	for number := 0; pace(writing, pause); number++ {
		for partition := range int32(steadyPartitions) {
			fmt.Println("sent", partition, number)
			record := &kgo.Record{Topic: topic, Partition: partition, Value: []byte(strconv.Itoa(number))}
			producer.Produce(ctx, record, func(_ *kgo.Record, err error) {
				if err == nil {
					fmt.Println("acked", partition, number)
				} else {
					fmt.Fprintln(os.Stderr, partition, number, err)
				}
			})
		}
	}
	if err := producer.Flush(ctx); err != nil {
		return err
	}
	fmt.Println("flushed")
	consumer, err := kgo.NewClient(bootstrap, kgo.Dialer(dial), kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic))
	if err != nil {
		return err
	}
	for {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println("read", record.Partition, string(record.Value)) })
	}
}
