// Package contract implements the arguments, input and output specified in contract.ts. Each program adds only its Kafka client.
package contract

import (
	"bufio"
	"fmt"
	"iter"
	"os"
	"strconv"
	"strings"
)

// Program holds the commands of one client. Brokers are the bootstrap addresses.
type Program struct {
	// Produce returns when all records are acknowledged.
	Produce func(brokers []string, topic string, records iter.Seq2[string, string]) error
	// Fetch and Group return when the reader has printed the requested number of records.
	Fetch  func(brokers []string, topic string, reader *Reader) error
	Group  func(brokers []string, topic, group string, reader *Reader) error
	Create func(brokers []string, topic string, partitions int) error
	Delete func(brokers []string, topic string) error
	// Copy returns only after an error. It is nil for a client whose transactions are not tested.
	Copy func(brokers []string, id, input, output string) error
	// Topics returns the partition count of each topic.
	Topics func(brokers []string) (map[string]int, error)
}

// Run executes the command given on the command line, and exits.
func Run(program Program) {
	if err := program.run(strings.Split(os.Args[1], ","), os.Args[2], os.Args[3:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func (p Program) run(brokers []string, command string, words []string) error {
	switch command {
	case "produce":
		return p.Produce(brokers, words[0], records)
	case "fetch":
		return p.Fetch(brokers, words[0], &Reader{number(words[1])})
	case "group":
		return p.Group(brokers, words[0], words[1], &Reader{number(words[2])})
	case "copy":
		return p.Copy(brokers, words[0], words[1], words[2])
	case "create":
		return p.Create(brokers, words[0], number(words[1]))
	case "delete":
		return p.Delete(brokers, words[0])
	case "topics":
		topics, err := p.Topics(brokers)
		for name, partitions := range topics {
			fmt.Printf("%s\t%d\n", name, partitions)
		}
		return err
	}
	return fmt.Errorf("there is no command %q", command)
}

// records reads the key and value of each line of standard input.
func records(yield func(string, string) bool) {
	for lines := bufio.NewReader(os.Stdin); ; {
		line, err := lines.ReadString('\n')
		if err != nil {
			return
		}
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		if !yield(key, value) {
			return
		}
	}
}

// Reader prints the requested records. Wanted is the number that remain.
type Reader struct{ Wanted int }

func (r *Reader) Print(partition int32, offset int64, key, value []byte) {
	fmt.Printf("%d\t%d\t%s\t%s\n", partition, offset, key, value)
	r.Wanted--
}

func number(word string) int {
	value, err := strconv.Atoi(word)
	if err != nil {
		panic(err)
	}
	return value
}
