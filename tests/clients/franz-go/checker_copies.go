// Copies a partition with Kafka's TransactionalMessageCopier, which commits records and consumed offsets in the same
// transaction. A copy without losses or duplicates shows that the two are committed atomically.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"os"
	"os/exec"
	"strings"
	"time"
)

// copyPartition runs the program again and again. Every second time it is killed, while writers are at work.
func (c *checker) copyPartition(random *rand.Rand) {
	c.addOther(copyTopic, keepsCopy)
	reader := c.newReader("copier")
	c.mu.Lock()
	c.copied = new(int64)
	c.mu.Unlock()
	for c.reading.Err() == nil {
		ends, err := c.logEnds(c.reading, []int{copySource})
		if err != nil {
			return
		}
		life, done := c.reading, context.CancelFunc(func() {})
		if c.writing.Err() == nil && random.Intn(2) == 0 {
			life, done = context.WithTimeout(c.reading, clientLife+time.Duration(random.Int63n(int64(clientLife))))
		}
		err = c.runCopier(life)
		wasKilled := life.Err() != nil
		done()
		if err == nil {
			// It ends when it has copied all that was there when it started.
			c.mu.Lock()
			*c.copied = ends[copySource]
			c.mu.Unlock()
		} else if !wasKilled {
			c.history.note("error", `"r":%d,"why":%s`, reader, quoted(err.Error()))
		}
		pause(c.reading, time.Second)
	}
}

// runCopier copies until there is nothing left. A third of the transactions are aborted, and repeated.
func (c *checker) runCopier(ctx context.Context) error {
	source := c.name(copySource)
	words := append(strings.Fields(c.copier),
		"--broker-list", c.brokers,
		"--input-topic", source.topic, "--input-partition", fmt.Sprint(source.partition),
		"--output-topic", copyTopic,
		"--consumer-group", "checker-copier", "--transactional-id", "checker-copier", "--use-group-metadata",
		"--transaction-timeout", fmt.Sprint(transactionTimeout.Milliseconds()),
		"--enable-random-aborts",
	)
	process := exec.CommandContext(ctx, words[0], words[1:]...)
	var log bytes.Buffer
	process.Stdout = copySteps{c}
	process.Stderr = io.MultiWriter(os.Stderr, &log)
	if err := process.Run(); err != nil {
		lines := strings.Split(strings.TrimSpace(log.String()), "\n")
		return errors.Join(err, errors.New(lines[len(lines)-1]))
	}
	return nil
}

// copySteps counts what the copying program reports: a line for each transaction.
type copySteps struct{ *checker }

func (c copySteps) Write(report []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checker.copySteps++
	return len(report), nil
}
