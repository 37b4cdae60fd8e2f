package server

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
)

// A read that found readsMax others waiting for a master had no io timeout: its client
// did not look for another server.
func TestReadWaitingForASlotTimesOutAndDisconnects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := Options{}
		o.setDefaults()
		v := &Volume{s: &Server{opt: o}, in: newInbox()}
		v.clients.init(v)
		v.published.size.Store(512)
		if !v.clients.gate.TryAcquire(readsMax) {
			t.Fatal("the gate is not free")
		}
		var why error
		c := &Conn{v: v, gone: make(chan struct{}), info: ClientInfo{Abort: func(err error) { why = err }}}
		v.clients.add(c)
		ctx, cancel := context.WithTimeout(t.Context(), 10*o.IOTimeout)
		defer cancel()
		began := time.Now()
		err := c.ReadAt(ctx, make([]byte, 512), 0)
		if took := time.Since(began); !errors.Is(err, ErrAborted) || why == nil || took != o.IOTimeout {
			t.Errorf("after %v: %v; the connection was closed for: %v", took, err, why)
		}
	})
}

// A read that an image's disk had not answered had no io timeout, either: its client waited
// for ever, beside other servers that could have answered.
func TestReadOfAHungImageDisconnectsTheClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, master := range []bool{true, false} {
			o := Options{}
			o.setDefaults()
			v := &Volume{s: &Server{opt: o}, in: newInbox()}
			v.clients.init(v)
			v.applier, _ = apply.New(nil, apply.Options{})
			if master {
				v.published.lease.Store(int64(o.Clock().Add(time.Hour)))
			}
			began := time.Now()
			var took time.Duration
			c := &Conn{v: v, gone: make(chan struct{}), info: ClientInfo{Abort: func(error) { took = time.Since(began) }}}
			v.clients.add(c)
			hang, ended := make(chan struct{}), make(chan error)
			go func() { ended <- c.whenCurrent(t.Context(), func() error { <-hang; return nil }) }()
			if !master { // its turn comes at once
				synctest.Wait()
				v.in.take().reads[0].turn <- 0
			}
			time.Sleep(2 * o.IOTimeout)
			synctest.Wait()
			if took != o.IOTimeout {
				t.Errorf("master %v: the connection was closed after %v, want %v", master, took, o.IOTimeout)
			}
			close(hang)
			<-ended
		}
	})
}

// A read on the master waited until all committed writes were applied, also those of other blocks.
func TestReadOnTheMasterWaitsOnlyForChangesOfItsBytes(t *testing.T) {
	const block = 4096
	old := bytes.Repeat([]byte{1}, 3*block)
	for _, kind := range []OpKind{OpWrite, OpZero, OpTrim} {
		synctest.Test(t, func(t *testing.T) {
			c, cl := lingering(t)
			cl.write(0, old)
			cl.wantRead(0, old)
			v, changed := c.vol(0), make([]byte, block)
			v.applier.Hold()
			release := sync.OnceFunc(v.applier.Release)
			defer release()
			if kind == OpWrite {
				changed = bytes.Repeat([]byte{2}, block)
			}
			if err := cl.change(kind, block, changed, block); err != nil {
				t.Fatal(err)
			}
			cl.wantRead(0, old[:block])
			cl.wantRead(2*block, old[:block])

			var waiting sync.WaitGroup
			for off, want := range map[int64][]byte{block - 1: {1, changed[0]}, 2*block - 1: {changed[0], 1}} {
				waiting.Go(func() {
					got := make([]byte, 2)
					if err := cl.ReadAt(t.Context(), got, off); err != nil || !bytes.Equal(got, want) {
						t.Errorf("kind %d, read at %d: got %x, %v, want %x", kind, off, got, err, want)
					}
				})
			}
			synctest.Wait()
			release()
			waiting.Wait()
		})
	}
}
