// Test program for segmentio/kafka-go; see ../../contract.ts.
package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"

	"tidemark/kafka-clients/contract"
)

var background = context.Background()

func main() {
	contract.Run(contract.Program{Produce: produce, Fetch: fetch, Group: group, Create: create, Delete: remove, Topics: topics})
}

func produce(brokers []string, topic string, records iter.Seq2[string, string]) error {
	var lock sync.Mutex
	var failed error
	writer := kafka.Writer{
		Addr:         kafka.TCP(brokers...),
		Topic:        topic,
		Balancer:     &kafka.Hash{},
		RequiredAcks: kafka.RequireAll,
		MaxAttempts:  1000,
		BatchTimeout: 10 * time.Millisecond,
		Async:        true,
		Completion: func(_ []kafka.Message, err error) {
			lock.Lock()
			defer lock.Unlock()
			failed = errors.Join(failed, err)
		},
	}
	for key, value := range records {
		if err := writer.WriteMessages(background, kafka.Message{Key: []byte(key), Value: []byte(value)}); err != nil {
			return err
		}
	}
	return errors.Join(writer.Close(), failed)
}

func fetch(brokers []string, topic string, reader *contract.Reader) error {
	partitions, err := topics(brokers)
	if err != nil {
		return err
	}
	records := make(chan kafka.Message)
	failures := make(chan error)
	for partition := range partitions[topic] {
		source := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, Partition: partition})
		go func() {
			for {
				record, err := source.ReadMessage(background)
				if err != nil {
					failures <- err
					return
				}
				records <- record
			}
		}()
	}
	for reader.Wanted > 0 {
		select {
		case record := <-records:
			reader.Print(int32(record.Partition), record.Offset, record.Key, record.Value)
		case err := <-failures:
			return err
		}
	}
	return nil
}

func group(brokers []string, topic, group string, reader *contract.Reader) error {
	source := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, GroupID: group})
	for reader.Wanted > 0 {
		record, err := source.FetchMessage(background)
		if err != nil {
			return err
		}
		reader.Print(int32(record.Partition), record.Offset, record.Key, record.Value)
		// Retry, because the client stops retrying too early after a coordinator failure.
		for err := source.CommitMessages(background, record); err != nil; err = source.CommitMessages(background, record) {
			fmt.Fprintln(os.Stderr, err)
			time.Sleep(time.Second)
		}
	}
	return source.Close()
}

func create(brokers []string, topic string, partitions int) error {
	request := &kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{{Topic: topic, NumPartitions: partitions, ReplicationFactor: 1}}}
	response, err := clientOf(brokers).CreateTopics(background, request)
	if err != nil {
		return err
	}
	return response.Errors[topic]
}

func remove(brokers []string, topic string) error {
	response, err := clientOf(brokers).DeleteTopics(background, &kafka.DeleteTopicsRequest{Topics: []string{topic}})
	if err != nil {
		return err
	}
	return response.Errors[topic]
}

func topics(brokers []string) (map[string]int, error) {
	response, err := clientOf(brokers).Metadata(background, &kafka.MetadataRequest{})
	if err != nil {
		return nil, err
	}
	partitions := map[string]int{}
	for _, topic := range response.Topics {
		partitions[topic.Name] = len(topic.Partitions)
	}
	return partitions, nil
}

func clientOf(brokers []string) *kafka.Client {
	return &kafka.Client{Addr: kafka.TCP(brokers...)}
}
