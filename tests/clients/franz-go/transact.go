// Two transactional producers: one writes records, one copies them between topics. Each value names its transaction, so
// a reader can detect an aborted or partial transaction.
package main

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// transact writes transactions of several records over all partitions. It aborts every third one. Values are
// "<transactional id>:<transaction>:<record>".
func transact(ctx context.Context, args []string) error {
	c := newCommon("transact")
	id := c.flags.String("id", "transact", "transactional id")
	partitions := c.flags.Int("partitions", 3, "partitions of the topic")
	transactions := c.flags.Int("transactions", 9, "number of transactions")
	records := c.flags.Int("records", 10, "records per transaction")
	_ = c.flags.Parse(args)
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	client, err := c.client(kgo.TransactionalID(*id), kgo.DefaultProduceTopic(c.topic))
	if err != nil {
		return err
	}
	defer client.Close()
	for t := range *transactions {
		if err := client.BeginTransaction(); err != nil {
			return fmt.Errorf("beginning transaction %d: %w", t, err)
		}
		var batch []*kgo.Record
		for r := range *records {
			value := fmt.Sprintf("%s:%d:%d", *id, t, r)
			batch = append(batch, &kgo.Record{Partition: int32(r % *partitions), Value: []byte(value)})
		}
		if err := client.ProduceSync(ctx, batch...).FirstErr(); err != nil {
			return fmt.Errorf("producing in transaction %d: %w", t, err)
		}
		commit := kgo.TryCommit
		if t%3 == 2 {
			commit = kgo.TryAbort
		}
		if err := client.EndTransaction(ctx, commit); err != nil {
			return fmt.Errorf("ending transaction %d: %w", t, err)
		}
	}
	return nil
}

// copyRecords copies records from the first topic to the second, in transactions that also commit the consumer group's
// offsets. It ends when it has copied as many as it was told to.
func copyRecords(ctx context.Context, args []string) error {
	c := newCommon("copy")
	to := c.flags.String("to", "", "topic to copy to, with as many partitions")
	group := c.flags.String("group", "copy", "group id, and transactional id")
	records := c.flags.Int("records", 0, "records to copy")
	_ = c.flags.Parse(args)
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	session, err := kgo.NewGroupTransactSession(c.options(
		kgo.TransactionalID(*group),
		kgo.ConsumerGroup(*group),
		kgo.ConsumeTopics(c.topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.RequireStableFetchOffsets(),
	)...)
	if err != nil {
		return err
	}
	defer session.Close()
	for copied := 0; copied < *records; {
		fetches := session.PollFetches(ctx)
		for _, e := range fetches.Errors() {
			return fmt.Errorf("reading %s-%d after %d records: %w", e.Topic, e.Partition, copied, e.Err)
		}
		if err := session.Begin(); err != nil {
			return err
		}
		failed := kgo.AbortingFirstErrPromise(session.Client())
		fetches.EachRecord(func(r *kgo.Record) {
			record := &kgo.Record{Topic: *to, Partition: r.Partition, Value: r.Value}
			session.Produce(ctx, record, failed.Promise())
		})
		committed, err := session.End(ctx, failed.Err() == nil)
		if err != nil {
			return fmt.Errorf("ending a transaction after %d records: %w", copied, err)
		}
		if committed {
			copied += fetches.NumRecords()
		}
	}
	return nil
}
