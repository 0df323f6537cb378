// Transactions of the consistency checker. Producers of librdkafka and franz-go take turns with the same transactional
// id. They commit, abort, or vanish in the middle of a transaction.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// transactionTimeout is short, so that faults outlast it now and then.
const transactionTimeout = 15 * time.Second

// transactional is a producer of any library that writes one transaction after the other.
type transactional interface {
	begin() error
	// send hands over a record, and does not wait for its outcome.
	send(to partitionName, value []byte) error
	// end returns an error if the transaction did not end as wanted. Then it may have been committed only if `unknown`.
	end(commit bool) (unknown bool, err error)
	// drop ends the client. It leaves an open transaction as it is.
	drop()
}

// transact writes transactions to several partitions, with one client after the other.
func (c *checker) transact(random *rand.Rand) {
	patience, done := c.patience()
	defer done()
	partitions := c.transacted()
	c.mu.Lock()
	id := fmt.Sprintf("checker-%d", len(c.committed))
	c.committed[id] = time.Time{}
	c.mu.Unlock()
	script, err := startScript(patience, c.transactor, c.brokers)
	if err != nil {
		c.stuck("transactions", "no client: %v", err)
		return
	}
	open := func(turn int) (transactional, error) {
		if turn%2 == 0 {
			return script.open(id)
		}
		return c.openOwn(patience, id)
	}
	isWhole := true
	// A transaction that was left open is aborted by the next client, so there is always one more.
	for turn := 0; c.writing.Err() == nil || !isWhole && patience.Err() == nil; turn++ {
		client, err := open(turn)
		if err != nil {
			pause(patience, 100*time.Millisecond)
			continue
		}
		p := c.newProducer("transactions", "transactional")
		life, end := context.WithTimeout(c.writing, clientLife+time.Duration(random.Int63n(int64(clientLife))))
		for {
			isWhole = c.writeTransaction(client, p, id, partitions, random)
			if !isWhole || life.Err() != nil {
				break
			}
		}
		end()
		client.drop()
	}
}

// writeTransaction returns false if the client cannot go on, or was told not to.
func (c *checker) writeTransaction(client transactional, p *producer, id string, partitions []int, random *rand.Rand) bool {
	began := time.Now()
	if err := client.begin(); err != nil {
		return false
	}
	p.transaction = c.history.key()
	var sent []place
	var failed error
	for range 1 + random.Intn(4) {
		partition := partitions[random.Intn(len(partitions))]
		for range 1 + random.Intn(8) {
			sequence, ok := c.take(p, partition)
			if !ok {
				break
			}
			sent = append(sent, place{partition, sequence})
			value := checkerValue(p.id, partition, sequence, valueSize(random))
			failed = errors.Join(failed, client.send(c.name(partition), value))
		}
		pause(c.writing, time.Duration(random.Intn(200))*time.Millisecond)
	}
	if random.Intn(20) == 0 && c.writing.Err() == nil {
		c.endAll(p, sent, false, errors.New("left open"))
		return false
	}
	commits := failed == nil && random.Intn(3) > 0
	c.history.note("ending", `"x":%d,"commits":%t`, p.transaction, commits)
	unknown, err := client.end(commits)
	if err == nil && commits {
		c.endAll(p, sent, false, nil)
		c.mu.Lock()
		c.committed[id] = began
		c.mu.Unlock()
		return true
	}
	why := err
	if err == nil {
		why = errors.New("aborted")
	}
	c.endAll(p, sent, unknown, why)
	return err == nil
}

// endAll records the outcome of a transaction for each of its values.
func (c *checker) endAll(p *producer, sent []place, unknown bool, why error) {
	for _, one := range sent {
		if why != nil {
			c.notOk(p, one.partition, one.sequence, !unknown, why)
		} else {
			// Not all libraries report offsets here.
			c.ok(p, one.partition, one.sequence, -1)
		}
	}
}

// ownTransactions is a client of franz-go.
type ownTransactions struct {
	client   *kgo.Client
	patience context.Context
	sent     *kgo.FirstErrPromise
}

func (c *checker) openOwn(patience context.Context, id string) (transactional, error) {
	client, err := c.client(
		kgo.TransactionalID(id), kgo.TransactionTimeout(transactionTimeout),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProduceRequestTimeout(3*time.Second),
		kgo.UnknownTopicRetries(-1), kgo.ProducerLinger(0),
	)
	if err != nil {
		return nil, err
	}
	return &ownTransactions{client: client, patience: patience}, nil
}

func (o *ownTransactions) begin() error {
	o.sent = kgo.AbortingFirstErrPromise(o.client)
	return o.client.BeginTransaction()
}

func (o *ownTransactions) send(to partitionName, value []byte) error {
	record := &kgo.Record{Topic: to.topic, Partition: to.partition, Value: value}
	o.client.Produce(context.Background(), record, o.sent.Promise())
	return nil
}

func (o *ownTransactions) end(commit bool) (unknown bool, err error) {
	// Waits until all records have their outcome.
	err = o.sent.Err()
	if !commit || err != nil {
		return false, errors.Join(err, o.client.EndTransaction(o.patience, kgo.TryAbort))
	}
	err = o.client.EndTransaction(o.patience, kgo.TryCommit)
	if err == nil {
		return false, nil
	}
	isRefused := errors.Is(err, kerr.OperationNotAttempted) || errors.Is(err, kerr.TransactionAbortable)
	aborted := o.client.EndTransaction(o.patience, kgo.TryAbort)
	return !isRefused || aborted != nil, err
}

func (o *ownTransactions) drop() { o.client.Close() }

// script is a process that runs producers of librdkafka (tests/clients/python/transactions.py).
type script struct {
	stdin   io.Writer
	answers *bufio.Scanner
	clients int
}

func startScript(ctx context.Context, command, brokers string) (*script, error) {
	words := append(strings.Fields(command), brokers)
	process := exec.CommandContext(ctx, words[0], words[1:]...)
	process.Stderr = os.Stderr
	stdin, err := process.StdinPipe()
	if err != nil {
		return nil, err
	}
	stdout, err := process.StdoutPipe()
	if err != nil {
		return nil, err
	}
	return &script{stdin: stdin, answers: bufio.NewScanner(stdout)}, process.Start()
}

// ask runs one command of the script.
func (s *script) ask(format string, args ...any) error {
	if _, err := fmt.Fprintf(s.stdin, format, args...); err != nil {
		return err
	}
	if !s.answers.Scan() {
		return errors.Join(errors.New("the process has ended"), s.answers.Err())
	}
	if answer := s.answers.Text(); !strings.HasPrefix(answer, "ok ") {
		return errors.New(answer)
	}
	return nil
}

// scriptedTransactions is a producer in a script.
type scriptedTransactions struct {
	*script
	name string
}

func (s *script) open(id string) (transactional, error) {
	s.clients++
	client := scriptedTransactions{s, fmt.Sprintf("client-%d", s.clients)}
	err := s.ask("open %s %s transaction.timeout.ms=%d\n", client.name, id, transactionTimeout.Milliseconds())
	return client, err
}

func (s scriptedTransactions) begin() error { return s.ask("begin %s\n", s.name) }

func (s scriptedTransactions) send(to partitionName, value []byte) error {
	return s.ask("queue %s %s %d %s\n", s.name, to.topic, to.partition, value)
}

func (s scriptedTransactions) end(commit bool) (unknown bool, err error) {
	if !commit {
		// Otherwise librdkafka may use the sequence numbers of unanswered records again (docs/transactions.md).
		if err = s.ask("flush %s\n", s.name); err != nil {
			return false, err
		}
		return false, s.ask("abort %s\n", s.name)
	}
	err = s.ask("commit %s\n", s.name)
	if err == nil {
		return false, nil
	}
	// librdkafka says so if the transaction was not committed.
	if strings.HasSuffix(err.Error(), " abort") && s.ask("abort %s\n", s.name) == nil {
		return false, err
	}
	return true, err
}

func (s scriptedTransactions) drop() { _ = s.ask("drop %s\n", s.name) }

// followTransactions reads what is committed, while it is written.
func (c *checker) followTransactions(_ *rand.Rand) {
	partitions := c.transacted()
	reader := c.newReader("committed")
	start := func(int) kgo.Offset { return kgo.NewOffset().At(0) }
	client, err := c.readPartitions(partitions, start, kgo.NoResetOffset(), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		c.stuck("reader", "no client: %v", err)
		return
	}
	defer client.Close()
	for c.reading.Err() == nil {
		c.notePoll(reader, "poll", client.PollFetches(c.reading), func(int, int64) {})
	}
}
