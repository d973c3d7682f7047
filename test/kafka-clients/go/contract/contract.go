// Package contract reads the words and lines of ../contract.ts and prints records as it says. What is left to a program is its client.
package contract

import (
	"bufio"
	"fmt"
	"iter"
	"os"
	"strconv"
	"strings"
)

// Program is what one client does. Brokers are where it begins to look for the cluster.
type Program struct {
	// Produce returns when all records are acknowledged.
	Produce func(brokers []string, topic string, records iter.Seq2[string, string]) error
	// Fetch and Group return when the reader has enough.
	Fetch  func(brokers []string, topic string, reader *Reader) error
	Group  func(brokers []string, topic, group string, reader *Reader) error
	Create func(brokers []string, topic string, partitions int) error
	Delete func(brokers []string, topic string) error
	// Topics returns how many partitions each has.
	Topics func(brokers []string) (map[string]int, error)
}

// Run does what the command line says, and ends the process.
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

// records are the lines of standard input: key and value.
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

// Reader prints the records that are asked for. Wanted is how many are left.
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
