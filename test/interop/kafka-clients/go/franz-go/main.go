// Test program for franz-go; see ../../contract.ts.
package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidemark/kafka-clients/contract"
)

var background = context.Background()

func main() {
	contract.Run(contract.Program{Produce: produce, Fetch: fetch, Group: group, Copy: copyRecords, Create: create, Delete: remove, Topics: topics})
}

func produce(brokers []string, topic string, records iter.Seq2[string, string]) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.DefaultProduceTopic(topic))
	if err != nil {
		return err
	}
	defer client.Close()
	var failed kgo.FirstErrPromise
	for key, value := range records {
		client.Produce(background, kgo.KeyStringRecord(key, value), failed.Promise())
	}
	return errors.Join(client.Flush(background), failed.Err())
}

func fetch(brokers []string, topic string, reader *contract.Reader) error {
	return read(brokers, topic, reader, func(*kgo.Client, []*kgo.Record) {})
}

func group(brokers []string, topic, group string, reader *contract.Reader) error {
	commit := func(client *kgo.Client, records []*kgo.Record) {
		// Retry, because the client stops retrying too early after a coordinator failure.
		for err := client.CommitRecords(background, records...); err != nil; err = client.CommitRecords(background, records...) {
			fmt.Fprintln(os.Stderr, err)
			time.Sleep(time.Second)
		}
	}
	return read(brokers, topic, reader, commit, kgo.ConsumerGroup(group), kgo.DisableAutoCommit())
}

func read(brokers []string, topic string, reader *contract.Reader, commit func(*kgo.Client, []*kgo.Record), options ...kgo.Opt) error {
	options = append(options, kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	client, err := kgo.NewClient(options...)
	if err != nil {
		return err
	}
	defer client.Close()
	for reader.Wanted > 0 {
		fetches := client.PollRecords(background, reader.Wanted)
		// The client recovers from these errors by itself.
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Fprintln(os.Stderr, err) })
		fetches.EachRecord(func(r *kgo.Record) { reader.Print(r.Partition, r.Offset, r.Key, r.Value) })
		commit(client, fetches.Records())
	}
	return nil
}

func copyRecords(brokers []string, id, input, output string) error {
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(brokers...), kgo.TransactionalID(id), kgo.DefaultProduceTopic(output),
		kgo.ConsumerGroup(id), kgo.ConsumeTopics(input), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(500*time.Millisecond))
	if err != nil {
		return err
	}
	if _, _, err := session.Client().ProducerID(background); err != nil {
		return err
	}
	fmt.Println("ready")
	transact := func(outcome kgo.TransactionEndTry, records ...*kgo.Record) error {
		if err := session.Begin(); err != nil {
			return err
		}
		if err := session.ProduceSync(background, records...).FirstErr(); err != nil {
			return err
		}
		if outcome == kgo.TryCommit {
			fmt.Println("written")
		}
		// After a rebalance, the session aborts instead of committing, and rewinds to the committed offsets.
		_, err := session.End(background, outcome)
		return err
	}
	for {
		var copies []*kgo.Record
		session.PollRecords(background, 10).EachRecord(func(r *kgo.Record) { copies = append(copies, kgo.KeySliceRecord(r.Key, r.Value)) })
		if len(copies) == 0 {
			continue
		}
		// An abort rewinds the consumer, so the aborted transaction has to follow the committed one.
		if err := transact(kgo.TryCommit, copies...); err != nil {
			return err
		}
		if err := transact(kgo.TryAbort, kgo.KeyStringRecord("aborted", "aborted")); err != nil {
			return err
		}
	}
}

func create(brokers []string, topic string, partitions int) error {
	return administer(brokers, func(admin *kadm.Client) error {
		_, err := admin.CreateTopic(background, int32(partitions), 1, nil, topic)
		return err
	})
}

func remove(brokers []string, topic string) error {
	return administer(brokers, func(admin *kadm.Client) error {
		_, err := admin.DeleteTopic(background, topic)
		return err
	})
}

func topics(brokers []string) (map[string]int, error) {
	partitions := map[string]int{}
	return partitions, administer(brokers, func(admin *kadm.Client) error {
		details, err := admin.ListTopics(background)
		for name, topic := range details {
			partitions[name] = len(topic.Partitions)
		}
		return err
	})
}

func administer(brokers []string, do func(*kadm.Client) error) error {
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(brokers...))
	if err != nil {
		return err
	}
	defer admin.Close()
	return do(admin)
}
