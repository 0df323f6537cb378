// Command franz-go-client is a Go client for the end-to-end tests, and the verified producer and reader of the fault
// tests.
//
// Every record contains its producer, partition and sequence number, which determine the rest of it, so a reader can
// distinguish lost, duplicated, reordered, changed and invented records. A record without an ack may be there once or
// not at all; anything else breaks a guarantee, and the exit code is not 0.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

type command struct {
	name string
	what string
	run  func(ctx context.Context, args []string) error
}

var commands = []command{
	{"roundtrip", "produce with every codec and read it back", roundtrip},
	{"read", "read topics that other clients filled, and check them", read},
	{"produce", "produce verified records, and record which were acknowledged", produce},
	{"verify", "read everything back and compare with what was acknowledged", verify},
	{"probe", "write one record after the other, and print when each was acknowledged", probe},
	{"group", "consume in a group with commits, printing each record, until standard input ends", group},
	{"hold", "join a group, commit given offsets, and stay idle until standard input ends", hold},
	{"transact", "write transactions, and abort every third one", transact},
	{"copy", "copy records in transactions, with the offsets of a group", copyRecords},
	{"checker", "run the workload of the consistency checker, with commands on standard input", runChecker},
	{"versions", "call every API in every advertised version, and check the answers", versions},
	{"answers", "send the requests of `versions` and wrong ones, and print the answers for a comparison", answers},
	{"rights", "call every API as users with and without rights, check the answers and print them", rights},
	{"echo", "write each line of standard input, read it back and print it", echo},
	{"steady", "write numbered records with default settings until stopped, then read them", steady},
	{"version", "print the version", version},
}

func main() {
	if len(os.Args) < 2 {
		usage()
	}
	for _, c := range commands {
		if c.name == os.Args[1] {
			if err := c.run(context.Background(), os.Args[2:]); err != nil {
				fmt.Fprintf(os.Stderr, "franz-go-client %s: %v\n", c.name, err)
				os.Exit(1)
			}
			return
		}
	}
	usage()
}

func usage() {
	for _, c := range commands {
		fmt.Fprintf(os.Stderr, "franz-go-client %-10s %s\n", c.name, c.what)
	}
	os.Exit(64)
}

func version(context.Context, []string) error {
	fmt.Println("franz-go client of the Chronik tests")
	return nil
}

// common are the flags of every command that talks to a cluster.
type common struct {
	flags   *flag.FlagSet
	brokers string
	topic   string
	timeout time.Duration
}

func newCommon(name string) *common {
	c := &common{flags: flag.NewFlagSet(name, flag.ExitOnError)}
	c.flags.StringVar(&c.brokers, "brokers", "127.0.0.1:9092", "bootstrap addresses, comma-separated")
	c.flags.StringVar(&c.topic, "topic", "", "topic, or comma-separated topics where a command takes several")
	c.flags.DurationVar(&c.timeout, "timeout", 2*time.Minute, "time limit of the whole command")
	return c
}

func (c *common) client(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(c.options(opts...)...)
}

func (c *common) options(opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(c.brokers, ",")...),
		// Tests kill servers: refresh metadata soon, and retry quickly.
		kgo.MetadataMinAge(10 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
		kgo.Dialer(dial),
		kgo.SASL(loginOfEnvironment().mechanisms()...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.FetchMaxWait(500 * time.Millisecond),
	}, opts...)
}
