// Command load puts load on a Kafka-compatible cluster, measures it, and checks that the cluster did what it was asked.
//
//	load create|delete|elect|records|read|probe|copy|transactions|groups|failover|relay|script|requests -help
//
// The last line of output is a JSON object with the figures. The exit code is 2 if the check has failed.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"time"
)

// figures are the result of a command.
type figures interface {
	// isSound is false if the cluster has broken a promise, which voids the figures.
	isSound() bool
}

var commands = map[string]func() (figures, error){
	"create":       changeTopic(createTopic),
	"delete":       changeTopic(deleteTopic),
	"elect":        changeTopic(electLeaders),
	"records":      measureRecords,
	"read":         measureRead,
	"probe":        measureProbe,
	"relay":        runRelay,
	"copy":         measureCopy,
	"transactions": measureTransactions,
	"groups":       measureGroups,
	"failover":     measureFailover,
	"script":       runScript,
	"requests":     runRequests,
}

func main() {
	if len(os.Args) < 2 || commands[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr,
			"usage: load create|delete|elect|records|read|probe|copy|transactions|groups|failover|relay|script|requests [flags]")
		os.Exit(64)
	}
	command := commands[os.Args[1]]
	os.Args = slices.Delete(os.Args, 1, 2)
	measured, err := command()
	if err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
	_ = json.NewEncoder(os.Stdout).Encode(measured)
	if !measured.isSound() {
		os.Exit(2)
	}
}

// quantiles sorts the samples, and returns a function from a quantile to its value.
func quantiles(samples []float64) func(float64) float64 {
	slices.Sort(samples)
	return func(quantile float64) float64 {
		if len(samples) == 0 {
			return 0
		}
		return samples[int(quantile*float64(len(samples)-1))]
	}
}

func milliseconds(duration time.Duration) float64 {
	return float64(duration.Microseconds()) / 1000
}

// announce prints an event at once. The caller reads the cluster's CPU time when it sees the line.
func announce(event string) {
	_ = json.NewEncoder(os.Stdout).Encode(map[string]string{"event": event})
}
