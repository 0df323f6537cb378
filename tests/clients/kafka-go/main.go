// Command kafka-go-client is the steady program of kafka-go. tests/clients/README.md describes it.
//
//	kafka-go-client BOOTSTRAP TOPIC PAUSE-MS
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
)

const partitions = 3

func main() {
	if len(os.Args) == 2 && os.Args[1] == "version" {
		fmt.Println("kafka-go client of the Chronik tests")
		return
	}
	if err := run(context.Background(), os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "kafka-go-client:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) != 3 {
		return fmt.Errorf("expected BOOTSTRAP TOPIC PAUSE-MS, got %q", args)
	}
	bootstrap, topic := args[0], args[1]
	pause, err := time.ParseDuration(args[2] + "ms")
	if err != nil {
		return err
	}
	trust, err := tlsConfig()
	if err != nil {
		return err
	}
	write(ctx, pause, &kafka.Writer{
		Addr:      kafka.TCP(bootstrap),
		Topic:     topic,
		Transport: &kafka.Transport{TLS: trust},
		Balancer:  kafka.BalancerFunc(func(record kafka.Message, _ ...int) int { return record.Partition }),
		// A Writer has acks=0 by default. This is the default of NewWriter.
		RequiredAcks: kafka.RequireAll,
	})
	fmt.Println("flushed")
	dialer := *kafka.DefaultDialer
	dialer.TLS = trust
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: []string{bootstrap}, Topic: topic, GroupID: topic, Dialer: &dialer,
	})
	for {
		record, err := reader.FetchMessage(ctx)
		if err != nil {
			return err
		}
		fmt.Println("read", record.Partition, string(record.Value))
	}
}

func write(ctx context.Context, pause time.Duration, writer *kafka.Writer) {
	stop := make(chan struct{})
	var writers sync.WaitGroup
	for partition := range partitions {
		writers.Go(func() {
			for number := 0; ; number++ {
				fmt.Println("sent", partition, number)
				record := kafka.Message{Partition: partition, Value: []byte(strconv.Itoa(number))}
				if err := writer.WriteMessages(ctx, record); err == nil {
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
}

// tlsConfig returns nil unless the environment names a CA.
func tlsConfig() (*tls.Config, error) {
	caFile := os.Getenv("CHRONIK_TEST_CA_FILE")
	if caFile == "" {
		return nil, nil
	}
	trusted, err := os.ReadFile(caFile)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if !config.RootCAs.AppendCertsFromPEM(trusted) {
		return nil, fmt.Errorf("%s has no certificate", caFile)
	}
	return config, nil
}
