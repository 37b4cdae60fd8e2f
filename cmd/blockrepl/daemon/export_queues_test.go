package daemon

import (
	"context"
	"errors"
	"math/bits"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/nbd"
)

// heldDisk keeps the writes that reach it.
type heldDisk struct {
	volumeDisk
	writes chan *nbd.Write
}

func (d heldDisk) Submit(_ context.Context, w *nbd.Write) { d.writes <- w }
func (heldDisk) Free([]byte)                              {}
func (heldDisk) Close() error                             { return nil }

// queueRig is an attachment with two connections.
type queueRig struct {
	t     *testing.T
	sets  queueSets
	disk  heldDisk
	conns []*queueDisk
}

func withQueues(t *testing.T, opened int, f func(*queueRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &queueRig{t: t, disk: heldDisk{writes: make(chan *nbd.Write, 16)}}
		r.sets.sets, r.sets.now = map[queueKey]*queueSet{}, func() replica.Time { return replica.Time(time.Now().UnixNano()) }
		for range opened {
			r.conns = append(r.conns, r.sets.join(queueKey{}, 2, r.disk))
		}
		f(r)
		for _, c := range r.conns {
			c.Close()
		}
		if len(r.sets.sets) != 0 {
			t.Error("the set outlives its connections")
		}
	})
}

// send submits a write. It returns the write if it has reached the disk, and the channel of its result.
func (r *queueRig) send(conn int, cookie uint64) (*nbd.Write, chan error) {
	result := make(chan error, 1)
	go r.conns[conn].Submit(r.t.Context(), &nbd.Write{Cookie: cookie, Done: func(err error) { result <- err }})
	return r.arrived(), result
}

func (r *queueRig) arrived() *nbd.Write {
	if synctest.Wait(); len(r.disk.writes) == 0 {
		return nil
	}
	return <-r.disk.writes
}

func (r *queueRig) want(conn int, cookie uint64, passes bool) {
	r.t.Helper()
	w, result := r.send(conn, cookie)
	if w != nil {
		w.Done(nil)
	}
	if err := <-result; (w != nil) != passes || errors.Is(err, nbd.ErrHang) == passes {
		r.t.Errorf("cookie %016x on connection %d: passed %v with %v, want %v", cookie, conn, w != nil, err, passes)
	}
}

func cookie(count, queue, tag uint64) uint64 { return count<<32 | queue<<16 | tag }

func TestOnlyOneCopyOfAResentWritePasses(t *testing.T) {
	for _, order := range []func(uint64) uint64{func(c uint64) uint64 { return c }, bits.ReverseBytes64} {
		for first := range 2 { // the connection whose copy arrives first
			for _, count := range []uint64{1, 0x100, 0x1ff} { // with 0x100 the cookie fits both byte orders
				withQueues(t, 2, func(r *queueRig) {
					time.Sleep(queuesGrace)
					r.want(first, order(cookie(count, 2, 5)), true)
					r.want(1-first, order(cookie(count+1, 2, 5)), false)
					r.want(1-first, order(cookie(7, 3, 5)), true)
					r.want(first, order(cookie(0x300, 2, 127)), true)
				})
			}
		}
	}
}

func TestEarlyWritesPrecedeAllLaterOnes(t *testing.T) {
	for _, aborted := range []error{nil, nbd.ErrHang} {
		withQueues(t, 2, func(r *queueRig) {
			r.want(0, cookie(1, 1, 0), true) // while the second socket is being installed
			early, _ := r.send(1, cookie(1, 1, 1))
			time.Sleep(queuesGrace)
			if w, _ := r.send(0, cookie(2, 1, 1)); w != nil || early == nil {
				t.Fatal("a write overtakes one that it may repeat")
			}
			early.Done(aborted)
			if w := r.arrived(); (w == nil) != (aborted != nil) {
				t.Errorf("after %v the later write passed: %v", aborted, w != nil)
			}
		})
	}
}

func TestConnectionsToSeveralServersDoNotWrite(t *testing.T) {
	withQueues(t, 1, func(r *queueRig) { r.want(0, cookie(1, 0, 0), false) })
}

func TestUnknownCookiesKeepToOneConnection(t *testing.T) {
	withQueues(t, 2, func(r *queueRig) {
		time.Sleep(queuesGrace)
		r.want(1, 0xdeadbeefdeadbeef, true)
		r.want(0, 0xfeedfacefeedface, false)
	})
}
