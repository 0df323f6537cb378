// Command sarama-client runs producers of Sarama 1.43, controlled by lines on standard input, as
// tests/clients/python/producers.py does for librdkafka. Releases up to 1.45.0, which are still common, write batches
// without a maximum timestamp.
//
//	sarama-client echo v0|v1 BOOTSTRAP TOPIC    (echo.go, with this version of SaslHandshake)
//	sarama-client steady BOOTSTRAP TOPIC PAUSE-MS    (steady.go)
//	sarama-client BOOTSTRAP
//
//	open <client>
//	send <client> <number> <topic> <partition> <value>
//	close <client>
//
// Answers: "ok <client> <number> <offset>", "failed <client> <number> <error>", "closed <client>".
package main

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/IBM/sarama"
)

const longestLine = 4 << 20

var output sync.Mutex

func answer(format string, args ...any) {
	output.Lock()
	defer output.Unlock()
	fmt.Printf(format+"\n", args...)
}

func main() {
	if len(os.Args) == 2 && os.Args[1] == "version" {
		fmt.Println("Sarama client of the Chronik tests")
		return
	}
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "sarama-client:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 4 && args[0] == "echo" {
		return echo(args[1], args[2], args[3])
	}
	if len(args) == 4 && args[0] == "steady" {
		return steady(args[1], args[2], args[3])
	}
	if len(args) != 1 {
		return fmt.Errorf("expected the bootstrap addresses, got %q", args)
	}
	bootstrap := strings.Split(args[0], ",")
	producers := map[string]sarama.AsyncProducer{}
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, longestLine)
	for lines.Scan() {
		words := strings.SplitN(lines.Text(), " ", 6)
		if len(words) < 2 {
			return fmt.Errorf("half a command: %.80q", lines.Text())
		}
		client := words[1]
		switch {
		case words[0] == "open":
			// Sarama connects at once, or fails.
			producer, err := open(client, bootstrap)
			if err == nil {
				producers[client] = producer
			}
		case words[0] == "send" && len(words) == 6 && producers[client] == nil:
			answer("failed %s %s no connection", client, words[2])
		case words[0] == "send" && len(words) == 6:
			partition, err := strconv.ParseInt(words[4], 10, 32)
			if err != nil {
				return err
			}
			producers[client].Input() <- &sarama.ProducerMessage{
				Topic: words[3], Partition: int32(partition), Value: sarama.StringEncoder(words[5]), Metadata: words[2],
			}
		case words[0] == "close" && producers[client] == nil:
			answer("closed %s", client)
		case words[0] == "close":
			producers[client].AsyncClose()
			delete(producers, client)
		default:
			return fmt.Errorf("unknown command: %.80q", lines.Text())
		}
	}
	return lines.Err()
}

// open starts a producer with Sarama's defaults, except for what the answers need.
func open(client string, bootstrap []string) (sarama.AsyncProducer, error) {
	config, err := newConfig()
	if err != nil {
		return nil, err
	}
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Return.Successes = true
	producer, err := sarama.NewAsyncProducer(bootstrap, config)
	if err != nil {
		return nil, err
	}
	// Both channels are closed once everything has its outcome.
	var outcomes sync.WaitGroup
	outcomes.Go(func() {
		for message := range producer.Successes() {
			answer("ok %s %s %d", client, message.Metadata, message.Offset)
		}
	})
	outcomes.Go(func() {
		for failed := range producer.Errors() {
			// Some errors are lists with several lines.
			why := strings.Join(strings.Fields(failed.Err.Error()), " ")
			answer("failed %s %s %s", client, failed.Msg.Metadata, why)
		}
	})
	go func() {
		outcomes.Wait()
		answer("closed %s", client)
	}()
	return producer, nil
}
