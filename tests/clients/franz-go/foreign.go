// Producers of other client libraries. Each library runs in its own process, which takes commands as lines on standard
// input (tests/clients/python/producers.py, tests/clients/sarama).
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
)

// library is the process that runs a library's producers.
type library struct {
	checker *checker
	name    string

	// Separate from `mu`: the process may stop reading until its answers are read.
	writing sync.Mutex
	stdin   io.Writer

	mu      sync.Mutex
	clients map[string]*foreignProducer
	ended   bool
}

// foreignProducer is a producer in such a process.
type foreignProducer struct {
	*producer
	library *library

	mu sync.Mutex
	// Sends without outcome, by their number.
	due    map[int]place
	sends  int
	closed chan struct{}
}

type place struct{ partition, sequence int }

// startLibrary runs `command`, whose words are separated by spaces, with the bootstrap addresses as last argument.
func (c *checker) startLibrary(ctx context.Context, name, command string) (*library, error) {
	words := append(strings.Fields(command), c.brokers)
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
	if err := process.Start(); err != nil {
		return nil, err
	}
	l := &library{checker: c, name: name, stdin: stdin, clients: map[string]*foreignProducer{}}
	go func() {
		answers := bufio.NewScanner(stdout)
		for answers.Scan() {
			l.take(answers.Text())
		}
		err := errors.Join(answers.Err(), process.Wait())
		l.end(ctx, err)
	}()
	return l, nil
}

func (l *library) say(format string, args ...any) {
	l.writing.Lock()
	defer l.writing.Unlock()
	// `end` handles a process that has exited.
	_, _ = fmt.Fprintf(l.stdin, format, args...)
}

// open starts a producer with the library's defaults, except for `settings`.
func (l *library) open(kind, mode, settings string) *foreignProducer {
	f := &foreignProducer{
		producer: l.checker.newProducer(kind, mode), library: l,
		due: map[int]place{}, closed: make(chan struct{}),
	}
	l.mu.Lock()
	l.clients[strconv.Itoa(f.id)] = f
	ended := l.ended
	l.mu.Unlock()
	if ended {
		l.forget(f, "its process has ended")
	}
	l.say("open %d %s\n", f.id, settings)
	return f
}

// send passes on one value without waiting. It returns false if the partition has enough in flight.
func (f *foreignProducer) send(partition, size int) bool {
	c := f.library.checker
	sequence, ok := c.take(f.producer, partition)
	if !ok {
		return false
	}
	f.mu.Lock()
	number := f.sends
	f.sends++
	f.due[number] = place{partition, sequence}
	f.mu.Unlock()
	name := c.name(partition)
	value := checkerValue(f.id, partition, sequence, size)
	f.library.say("send %d %d %s %d %s\n", f.id, number, name.topic, name.partition, value)
	return true
}

// close ends the producer once all its sends have an outcome, and waits for that until `patience` ends.
func (f *foreignProducer) close(patience context.Context) {
	f.library.say("close %d\n", f.id)
	select {
	case <-f.closed:
	case <-patience.Done():
		f.library.checker.stuck("producer", "client %d (%s, %s) has %d sends without outcome", f.id, f.kind, f.library.name, f.left())
		f.library.forget(f, "given up by the checker")
	}
}

func (f *foreignProducer) left() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.due)
}

// take handles an answer of the process.
func (l *library) take(line string) {
	words := strings.SplitN(line, " ", 4)
	if len(words) < 2 {
		l.checker.stuck(l.name, "an invalid answer: %q", line)
		return
	}
	l.mu.Lock()
	f := l.clients[words[1]]
	l.mu.Unlock()
	if f == nil {
		// Given up already.
		return
	}
	if words[0] == "closed" {
		l.forget(f, "closed without an outcome")
		return
	}
	number, err := strconv.Atoi(words[min(2, len(words)-1)])
	f.mu.Lock()
	sent, isDue := f.due[number]
	delete(f.due, number)
	f.mu.Unlock()
	if err != nil || len(words) < 4 {
		l.checker.stuck(l.name, "an invalid answer: %q", line)
		return
	}
	if !isDue {
		// Given up in between.
		return
	}
	if words[0] == "resent" {
		l.checker.history.note("resent", `"c":%d,"p":%d,"s":%d`, f.id, sent.partition, sent.sequence)
	}
	if words[0] == "ok" || words[0] == "resent" {
		offset, err := strconv.ParseInt(words[3], 10, 64)
		if err != nil {
			offset = -1
		}
		l.checker.ok(f.producer, sent.partition, sent.sequence, offset)
	} else {
		// An earlier try may have been done.
		l.checker.notOk(f.producer, sent.partition, sent.sequence, false, errors.New(words[3]))
	}
}

// forget removes a producer. The outcome of its open sends is unknown.
func (l *library) forget(f *foreignProducer, why string) {
	l.mu.Lock()
	known := l.clients[strconv.Itoa(f.id)] != nil
	delete(l.clients, strconv.Itoa(f.id))
	l.mu.Unlock()
	if !known {
		return
	}
	f.mu.Lock()
	due := f.due
	f.due = map[int]place{}
	f.mu.Unlock()
	for _, sent := range due {
		l.checker.notOk(f.producer, sent.partition, sent.sequence, false, errors.New(why))
	}
	close(f.closed)
}

// end handles the exit of the process, which is an error before the run is over.
func (l *library) end(ctx context.Context, err error) {
	if ctx.Err() == nil {
		l.checker.stuck(l.name, "its process has ended: %v", err)
	}
	l.mu.Lock()
	l.ended = true
	clients := make([]*foreignProducer, 0, len(l.clients))
	for _, f := range l.clients {
		clients = append(clients, f)
	}
	l.mu.Unlock()
	for _, f := range clients {
		l.forget(f, "its process has ended")
	}
}
