// The delay and the rate limit of the command `relay`.

package main

import (
	"bytes"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

const (
	// Bounds the bytes under way in one direction of a connection: 256 MiB.
	packetsMax = 4096
	// A wire makes up for a relay that got its core late, by up to this long.
	catchUp = 5 * time.Millisecond
)

// shape describes a link. A zero stands for no delay, or no limit.
type shape struct {
	RoundTripMs float64 `json:"round_trip_ms"`
	MBPerSec    float64 `json:"mb_per_second"`
}

// wire is one direction of a link.
type wire struct {
	shape
	lock   sync.Mutex
	freeAt time.Time
}

// reserve returns when so many more bytes will have been sent.
func (w *wire) reserve(count int) time.Time {
	w.lock.Lock()
	defer w.lock.Unlock()
	if earliest := time.Now().Add(-catchUp); w.freeAt.Before(earliest) {
		w.freeAt = earliest
	}
	w.freeAt = w.freeAt.Add(time.Duration(float64(count) / w.MBPerSec * float64(time.Microsecond)))
	return w.freeAt
}

type packet struct {
	data []byte
	due  time.Time
}

// direction is one half of a connection.
type direction struct{ wire atomic.Pointer[wire] }

// carry forwards bytes until one side ends.
func (d *direction) carry(from, to *net.TCPConn) {
	underWay := make(chan packet, packetsMax)
	go d.send(from, underWay)
	clock := newAlarm()
	defer clock.Close()
	for p := range underWay {
		clock.waitUntil(p.due)
		if _, err := to.Write(p.data); err != nil {
			_ = from.Close()
		}
	}
	_ = to.CloseWrite()
}

func (d *direction) send(from net.Conn, underWay chan<- packet) {
	defer close(underWay)
	clock := newAlarm()
	defer clock.Close()
	buffer := make([]byte, socketBytes)
	for {
		room := buffer
		if d.wire.Load().MBPerSec > 0 {
			// Connections take short turns on their wire.
			room = buffer[:segmentBytes]
		}
		count, err := from.Read(room)
		if err != nil {
			return
		}
		w := d.wire.Load()
		if w.MBPerSec > 0 {
			clock.waitUntil(w.reserve(count))
		}
		oneWay := time.Duration(w.RoundTripMs / 2 * float64(time.Millisecond))
		underWay <- packet{bytes.Clone(room[:count]), time.Now().Add(oneWay)}
	}
}

// alarm is a timer of the kernel. Go's own are up to a millisecond late, which would double a short delay.
type alarm struct {
	*os.File
	fd uintptr
}

func newAlarm() alarm {
	const monotonic = 1
	fd, _, failure := syscall.RawSyscall(syscall.SYS_TIMERFD_CREATE, monotonic, syscall.O_NONBLOCK, 0)
	if failure != 0 {
		panic(failure)
	}
	return alarm{os.NewFile(fd, "timer"), fd}
}

func (a alarm) waitUntil(due time.Time) {
	wait := time.Until(due)
	if wait <= 0 {
		return
	}
	once := struct{ interval, first syscall.Timespec }{first: syscall.NsecToTimespec(int64(wait))}
	_, _, failure := syscall.RawSyscall6(syscall.SYS_TIMERFD_SETTIME, a.fd, 0, uintptr(unsafe.Pointer(&once)), 0, 0, 0)
	if failure != 0 {
		panic(failure)
	}
	var expirations [8]byte
	if _, err := a.Read(expirations[:]); err != nil {
		panic(err)
	}
}
