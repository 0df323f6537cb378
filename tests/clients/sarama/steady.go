// The steady program of Sarama. tests/clients/README.md describes it.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

const steadyPartitions = 3

func steady(bootstrap, topic, pauseMs string) error {
	pause, err := time.ParseDuration(pauseMs + "ms")
	if err != nil {
		return err
	}
	config, err := newConfig()
	if err != nil {
		return err
	}
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	producer, err := sarama.NewSyncProducer([]string{bootstrap}, config)
	if err != nil {
		return err
	}
	stop := make(chan struct{})
	var writers sync.WaitGroup
	for partition := range int32(steadyPartitions) {
		writers.Go(func() {
			for number := 0; ; number++ {
				fmt.Println("sent", partition, number)
				value := sarama.StringEncoder(strconv.Itoa(number))
				record := &sarama.ProducerMessage{Topic: topic, Partition: partition, Value: value}
				if _, _, err := producer.SendMessage(record); err == nil {
					fmt.Println("acked", partition, number)
				} else {
					fmt.Fprintln(os.Stderr, partition, number, err)
				}
				select {
				case <-stop:
					return
				case <-time.After(pause):
				}
			}
		})
	}
	_, _ = os.Stdin.Read(make([]byte, 1))
	close(stop)
	writers.Wait()
	fmt.Println("flushed")
	group, err := sarama.NewConsumerGroup([]string{bootstrap}, topic, config)
	for err == nil {
		err = group.Consume(context.Background(), []string{topic}, printer{})
	}
	return err
}

// printer prints the records that a member of a group gets.
type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		fmt.Println("read", record.Partition, string(record.Value))
		session.MarkMessage(record, "")
	}
	return nil
}
