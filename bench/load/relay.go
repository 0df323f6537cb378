// The command `relay` stands in for a network: it forwards TCP connections on loopback, with a delay and a rate limit.
//
// Each line of its input is a JSON object from process ids to shapes, and replaces the one before. Connections of other
// processes pass at once. The command ends with its input. TCP's own windows do not see the delay.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"syscall"
)

// With little room in the relay's sockets, a queue forms in the sender, as on a real network.
const (
	socketBytes  = 64 << 10
	segmentBytes = 16 << 10
)

type route struct {
	caller int
	target string
}

type relayed struct {
	from     *net.TCPConn
	target   string
	up, down direction
}

type relay struct {
	lock   sync.Mutex
	shapes map[int]shape
	// The connections of a route share one wire in each direction.
	wires map[route]*[2]wire
	open  map[*relayed]bool
}

func (*relay) isSound() bool { return true }

func runRelay() (figures, error) {
	ports := flag.String("ports", "", "FROM:TO,... listen on the first port of each pair, and connect to the second")
	flag.Parse()
	// A second thread would only add wake-ups.
	runtime.GOMAXPROCS(1)
	r := &relay{open: map[*relayed]bool{}}
	for pair := range strings.SplitSeq(*ports, ",") {
		from, to, isPair := strings.Cut(pair, ":")
		if !isPair {
			return nil, errors.New("-ports must be pairs such as 7001:7101,7002:7102")
		}
		config := net.ListenConfig{Control: limitSocket}
		config.SetMultipathTCP(false)
		listener, err := config.Listen(context.Background(), "tcp", "127.0.0.1:"+from)
		if err != nil {
			return nil, err
		}
		go r.accept(listener.(*net.TCPListener), "127.0.0.1:"+to)
	}
	for input := json.NewDecoder(os.Stdin); ; {
		var shapes map[int]shape
		if err := input.Decode(&shapes); errors.Is(err, io.EOF) {
			return r, nil
		} else if err != nil {
			return nil, fmt.Errorf("reading shapes: %w", err)
		}
		r.reshape(shapes)
		announce("shaped")
	}
}

func limitSocket(_, _ string, socket syscall.RawConn) error {
	var refused error
	err := socket.Control(func(fd uintptr) {
		refused = errors.Join(
			syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, socketBytes),
			syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, segmentBytes))
	})
	return errors.Join(err, refused)
}

func (r *relay) accept(listener *net.TCPListener, target string) {
	for {
		from, err := listener.AcceptTCP()
		if err != nil {
			panic(err)
		}
		go r.forward(&relayed{from: from, target: target})
	}
}

func (r *relay) forward(c *relayed) {
	defer c.from.Close()
	to, err := (&net.Dialer{Control: limitSocket}).Dial("tcp", c.target)
	if err != nil {
		return
	}
	defer to.Close()
	r.lock.Lock()
	r.open[c] = true
	r.attach(c)
	r.lock.Unlock()

	var both sync.WaitGroup
	both.Go(func() { c.up.carry(c.from, to.(*net.TCPConn)) })
	both.Go(func() { c.down.carry(to.(*net.TCPConn), c.from) })
	both.Wait()
	r.lock.Lock()
	delete(r.open, c)
	r.lock.Unlock()
}

func (r *relay) reshape(shapes map[int]shape) {
	r.lock.Lock()
	defer r.lock.Unlock()
	r.shapes, r.wires = shapes, map[route]*[2]wire{}
	for c := range r.open {
		r.attach(c)
	}
}

// attach puts a connection on the wires of its route. It needs the lock.
func (r *relay) attach(c *relayed) {
	wires, socket := new([2]wire), callersSocket(c.from)
	for pid, s := range r.shapes {
		if key := (route{pid, c.target}); hasOpen(pid, socket) {
			if r.wires[key] == nil {
				r.wires[key] = &[2]wire{{shape: s}, {shape: s}}
			}
			wires = r.wires[key]
			break
		}
	}
	c.up.wire.Store(&wires[0])
	c.down.wire.Store(&wires[1])
}

// callersSocket returns the other end of a connection as /proc/PID/fd names it, or "" if that is closed.
func callersSocket(c net.Conn) string {
	const local, remote, inode = 1, 2, 9
	port := func(address net.Addr) string { return fmt.Sprintf(":%04X", address.(*net.TCPAddr).Port) }
	theirs, ours := port(c.RemoteAddr()), port(c.LocalAddr())
	// A JVM uses IPv6 sockets for IPv4 too. A table that changes while it is read can skip a line.
	for _, name := range []string{"tcp", "tcp6", "tcp", "tcp6"} {
		table, _ := os.ReadFile("/proc/net/" + name)
		for line := range strings.Lines(string(table)) {
			if !strings.Contains(line, theirs) {
				continue
			}
			if f := strings.Fields(line); strings.HasSuffix(f[local], theirs) && strings.HasSuffix(f[remote], ours) {
				return "socket:[" + f[inode] + "]"
			}
		}
	}
	return ""
}

func hasOpen(pid int, socket string) bool {
	folder := fmt.Sprintf("/proc/%d/fd/", pid)
	files, _ := os.ReadDir(folder)
	for _, file := range files {
		if name, err := os.Readlink(folder + file.Name()); err == nil && name == socket {
			return true
		}
	}
	return false
}
