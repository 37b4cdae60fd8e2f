package server

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestTrailDecidesWhetherAClientContinues(t *testing.T) {
	a, b := mustID("a"), mustID("b")
	first := record.Epoch{Counter: 1, Server: a}
	j := epochs.Journal{Last: 30, Epochs: []wire.EpochStart{{Epoch: first, First: record.Pos{Seq: 1}}, {Epoch: record.Epoch{Counter: 2, Server: b}, First: record.Pos{Seq: 20}}}}
	for name, tt := range map[string]struct {
		seen, gen, rolledBack record.Seq
		rival                 writers.Entry
		want                  error
	}{
		"nothing happened":            {19, 5, 3, writers.Entry{Identity: "vm", Gen: 5, Server: a}, nil},
		"its own lost attach request": {19, 5, 0, writers.Entry{Identity: "vm", Gen: 25, Server: b}, nil},
		"it has never written":        {19, 0, 0, writers.Entry{Identity: "vm", Gen: 25, Server: a}, nil},
		"it went elsewhere":           {19, 5, 0, writers.Entry{Identity: "vm", Gen: 25, Server: a}, ErrSuperseded},
		"another came and went":       {19, 5, 0, writers.Entry{Identity: "db", Gen: 25, Server: b}, ErrSuperseded},
		"rolled back":                 {19, 0, 25, writers.Entry{}, ErrSuperseded},
		"the other side":              {20, 5, 0, writers.Entry{Identity: "db", Gen: 25, Server: b}, ErrDiverged},
	} {
		trail := Trail{Seen: epochs.Point{Epoch: first, Seq: tt.seen}, Gen: tt.gen, Unsure: []record.ServerID{b}}
		if got := trail.check("vm", j, tt.rival, tt.rolledBack); !errors.Is(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}

func TestAbortedWriteReturnsItsPayload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.start(0, 1)
		conn, rng := c.connect(0, "vm"), seeded(t)
		conn.write(0, noise(rng, 512))
		c.kill(1) // writes are numbered, and then wait
		for i, data := range [][]byte{noise(rng, 4096), text(rng, 1<<20), make([]byte, 4096)} {
			w := &Write{Kind: OpWrite, Len: int64(len(data)), Data: append(conn.Alloc(len(data))[:0], data...)}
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
		c.start(0, 1, 2)
		attach := func(at int, route uint64, trail Trail) (record.Seq, error) {
			return c.connectAs(at, ClientInfo{Identity: "vm", Route: route}).Attach(t.Context(), trail)
		}
		gen, err := attach(1, 11, Trail{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := attach(0, 13, Trail{Gen: gen}); err != nil { // its answer is lost
			t.Fatal(err)
		}
		if _, err := attach(2, 15, Trail{Gen: gen, Lost: []uint64{13}}); err != nil { // so is this one
			t.Fatalf("an attach request after its own unanswered one: %v", err)
		}
		c.connect(2, "vm").write(0, []byte("the client has left the door"))
		if _, err := attach(1, 17, Trail{Gen: gen, Lost: []uint64{13, 15}}); !errors.Is(err, ErrSuperseded) {
			t.Errorf("an attach request after the client attached elsewhere: got %v, want ErrSuperseded", err)
		}
	})
}

// The attach request waited in a frozen member while the door repeated it at another.
func TestDelayedAttachFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.start(0, 1)
		frozen, next := c.connect(1, "vm"), c.connect(0, "vm")
		trail := Trail{AsOf: c.vol(1).Position().Seq, Unsure: []record.ServerID{mustID("a")}} // an earlier attach request was lost there
		if _, err := next.Attach(t.Context(), trail); err != nil {
			t.Fatal(err)
		}
		if _, err := frozen.Attach(t.Context(), trail); !errors.Is(err, ErrAborted) {
			t.Errorf("got %v, want ErrAborted", err)
		}
		next.write(0, []byte("still attached"))
	})
}

// Bug: a server that learned of a rollback while a client was connecting let that client in.
func TestLaggingServerAdmitsNoClientDuringARollback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.start(0, 1)
		c.awaitHealthy(0, 1)
		master, slave, thaw := c.vol(0), c.vol(1), make(chan struct{})
		slave.in.call(func() { <-thaw })
		synctest.Wait()
		master.in.post(replica.Snapshot{Snapshot: writers.Snapshot{Name: "undo", RollbackTo: 1}})
		synctest.Wait()
		go func() {
			synctest.Wait() // until Connect waits for the loop
			close(thaw)
		}()
		c.wantNobodyLetIn(1)
	})
}
