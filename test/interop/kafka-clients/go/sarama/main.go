// Test program for Sarama; see ../../contract.ts.
package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"sync"

	"github.com/IBM/sarama"

	"tidemark/kafka-clients/contract"
)

func main() {
	contract.Run(contract.Program{Produce: produce, Fetch: fetch, Group: group, Create: create, Delete: remove, Topics: topics})
}

func produce(brokers []string, topic string, records iter.Seq2[string, string]) error {
	config := sarama.NewConfig()
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Retry.Max = 1000
	config.Producer.Return.Successes = true
	config.Net.MaxOpenRequests = 1
	producer, err := sarama.NewAsyncProducer(brokers, config)
	if err != nil {
		return err
	}
	// Sarama loses records that it retries while closing, so close it only when all sends have completed.
	var waiting sync.WaitGroup
	go func() {
		for range producer.Successes() {
			waiting.Done()
		}
	}()
	go func() {
		for failure := range producer.Errors() {
			err = errors.Join(err, failure)
			waiting.Done()
		}
	}()
	for key, value := range records {
		waiting.Add(1)
		producer.Input() <- &sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder(key), Value: sarama.StringEncoder(value)}
	}
	waiting.Wait()
	producer.AsyncClose()
	return err
}

func fetch(brokers []string, topic string, reader *contract.Reader) error {
	consumer, err := sarama.NewConsumer(brokers, sarama.NewConfig())
	if err != nil {
		return err
	}
	partitions, err := consumer.Partitions(topic)
	if err != nil {
		return err
	}
	records := make(chan *sarama.ConsumerMessage)
	for _, partition := range partitions {
		messages, err := consumer.ConsumePartition(topic, partition, sarama.OffsetOldest)
		if err != nil {
			return err
		}
		go func() {
			for message := range messages.Messages() {
				records <- message
			}
		}()
	}
	for reader.Wanted > 0 {
		r := <-records
		reader.Print(r.Partition, r.Offset, r.Key, r.Value)
	}
	return nil
}

func group(brokers []string, topic, group string, reader *contract.Reader) error {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.Retry.Max = 1000
	consumer, err := sarama.NewConsumerGroup(brokers, group, config)
	if err != nil {
		return err
	}
	member := &member{reader: reader}
	member.enough, member.stop = context.WithCancel(context.Background())
	for member.enough.Err() == nil {
		// Consume returns on each rebalance, and with an error while the coordinator is down.
		if err := consumer.Consume(member.enough, []string{topic}, member); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
	}
	return consumer.Close()
}

// member consumes its partitions concurrently. Sarama commits the offsets that it marks.
type member struct {
	reader *contract.Reader
	lock   sync.Mutex
	enough context.Context
	stop   context.CancelFunc
}

func (m *member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (m *member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m *member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for r := range claim.Messages() {
		m.lock.Lock()
		if m.reader.Wanted > 0 {
			m.reader.Print(r.Partition, r.Offset, r.Key, r.Value)
			session.MarkMessage(r, "")
		}
		if m.reader.Wanted == 0 {
			m.stop()
		}
		m.lock.Unlock()
	}
	return nil
}

func create(brokers []string, topic string, partitions int) error {
	return administer(brokers, func(admin sarama.ClusterAdmin) error {
		return admin.CreateTopic(topic, &sarama.TopicDetail{NumPartitions: int32(partitions), ReplicationFactor: 1}, false)
	})
}

func remove(brokers []string, topic string) error {
	return administer(brokers, func(admin sarama.ClusterAdmin) error { return admin.DeleteTopic(topic) })
}

func topics(brokers []string) (map[string]int, error) {
	partitions := map[string]int{}
	return partitions, administer(brokers, func(admin sarama.ClusterAdmin) error {
		details, err := admin.ListTopics()
		for name, topic := range details {
			partitions[name] = int(topic.NumPartitions)
		}
		return err
	})
}

func administer(brokers []string, do func(sarama.ClusterAdmin) error) error {
	admin, err := sarama.NewClusterAdmin(brokers, sarama.NewConfig())
	if err != nil {
		return err
	}
	defer admin.Close()
	return do(admin)
}
