package server_test

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestAbortedWriteReturnsItsPayload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		conn, rng := c.Connect(0, "vm"), servertest.Seeded(t)
		conn.Write(0, servertest.Noise(rng, 512))
		c.Kill(1) // writes are numbered, and then wait
		for i, data := range [][]byte{servertest.Noise(rng, 4096), text(rng, 1<<20), make([]byte, 4096)} {
			w := &volume.Write{Kind: volume.OpWrite, Len: int64(len(data)), Data: append(conn.Alloc(len(data))[:0], data...)}
			var got []byte
			w.Done = func(error) { got = slices.Clone(w.Payload()) }
			conn.Submit(t.Context(), w)
			defer func() {
				if !bytes.Equal(got, data) {
					t.Errorf("payload %d came back changed", i)
				}
			}()
		}
		synctest.Wait()
		conn.Close()
	})
}

// Bug: the master died between an attach request and its answer. The door then took its own attachment for a rival, and
// disconnected a client on another host.
func TestDoorRecognizesItsUnansweredAttach(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.Start(0, 1, 2)
		attach := func(at int, route uint64, trail volume.Trail) (record.Seq, error) {
			return c.ConnectAs(at, volume.ClientInfo{Identity: "vm", Route: route}).Attach(t.Context(), trail)
		}
		gen, err := attach(1, 11, volume.Trail{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := attach(0, 13, volume.Trail{Gen: gen}); err != nil { // its answer is lost
			t.Fatal(err)
		}
		if _, err := attach(2, 15, volume.Trail{Gen: gen, Lost: []uint64{13}}); err != nil { // so is this one
			t.Fatalf("an attach request after its own unanswered one: %v", err)
		}
		c.Connect(2, "vm").Write(0, []byte("the client has left the door"))
		if _, err := attach(1, 17, volume.Trail{Gen: gen, Lost: []uint64{13, 15}}); !errors.Is(err, volume.ErrSuperseded) {
			t.Errorf("an attach request after the client attached elsewhere: got %v, want ErrSuperseded", err)
		}
	})
}

// The attach request waited in a frozen member while the door repeated it at another.
func TestDelayedAttachFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		frozen, next := c.Connect(1, "vm"), c.Connect(0, "vm")
		trail := volume.Trail{AsOf: c.Vol(1).Position().Seq, Unsure: []record.ServerID{record.MustServerID("a")}} // an earlier attach request was lost there
		if _, err := next.Attach(t.Context(), trail); err != nil {
			t.Fatal(err)
		}
		if _, err := frozen.Attach(t.Context(), trail); !errors.Is(err, volume.ErrAborted) {
			t.Errorf("got %v, want ErrAborted", err)
		}
		next.Write(0, []byte("still attached"))
	})
}

// settledPair returns two healthy servers whose link will stay. Servers that start at the same moment dial each other,
// and the second link can replace the first when both already are healthy.
func settledPair(t *testing.T) *cluster {
	c := newMemCluster(t, 2, nil)
	c.Hasty = false // start them one after the other
	c.Start(0, 1)
	c.AwaitHealthy(0, 1)
	// A slave without a committed record makes a client wait, who then misses the checks that these tests are about.
	c.Await(1, "the first record is applied", func(s VolumeStatus) bool { return s.Applied > 0 })
	return c
}

// beginRollback has the master number the mark that begins a rollback. It does not wait for the commit.
func (c *cluster) beginRollback() {
	c.T.Helper()
	before := c.Status(0).Last
	c.Vol(0).Post(replica.CommitMark{Command: writers.Rollback{Name: "undo", To: 1}.Begin()})
	synctest.Wait()
	if st := c.Status(0); st.Last == before {
		c.T.Errorf("the master has not numbered the mark; it is %s: %s", st.State, st.Reason)
	}
}

// Bug: a server that learned of a rollback while a client was connecting let that client in.
func TestLaggingServerAdmitsNoClientDuringARollback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := settledPair(t)
		thaw := make(chan struct{})
		c.Vol(1).OnLoop(func() { <-thaw })
		synctest.Wait()
		c.beginRollback()
		go func() {
			synctest.Wait() // until Connect waits for the loop
			close(thaw)
		}()
		c.WantNobodyLetIn(1)
	})
}

// Bug: a client could read until the sweep disconnected it, so also the content that the rollback was replacing.
func TestNoReadIsAnsweredOnceARollbackHasBegun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := settledPair(t)
		conns := []*servertest.Conn{c.Connect(0, "vm"), c.Connect(1, "vm")}
		c.beginRollback()
		for i, conn := range conns {
			if served, _ := conn.ReadNow(make([]byte, 512), 0); served {
				t.Errorf("server %d has served a read at once", i)
			}
			if _, err := conn.Extents(t.Context(), 0, 512, 1); !errors.Is(err, volume.ErrAborted) {
				t.Errorf("server %d: the block status has ended with %v", i, err)
			}
			if err := conn.ReadAt(t.Context(), make([]byte, 512), 0); !errors.Is(err, volume.ErrAborted) || !conn.Aborted.Load() {
				t.Errorf("server %d: the read has ended with %v; disconnected: %v", i, err, conn.Aborted.Load())
			}
		}
	})
}
