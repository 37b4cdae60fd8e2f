package server

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal"
)

// wantVolume compares the volume's content on all servers.
func (c *cluster) wantVolume(want []byte, which ...int) {
	c.t.Helper()
	for _, i := range which {
		cl := c.connectAs(i, ClientInfo{Identity: "reader", ReadOnly: true})
		if got := cl.read(0, len(want)); !bytes.Equal(got, want) {
			c.t.Errorf("server %s has other content", c.addrs[i].ID)
		}
		cl.Close()
	}
	c.equalImages(which...)
}

// spoilVolume writes and trims at random, and returns the volume's new content.
func (c *cluster) spoilVolume(r *rand.Rand, held []byte) []byte {
	now := bytes.Clone(held)
	cl := c.connect(1, "db1")
	for range 40 {
		p := noise(r, 512*(1+r.IntN(100)))
		off := 512 * r.IntN((len(now)-len(p))/512)
		cl.write(int64(off), p)
		copy(now[off:], p)
	}
	if err := cl.change(OpTrim, 1<<20, nil, 2<<20); err != nil {
		c.t.Fatal(err)
	}
	clear(now[1<<20 : 3<<20])
	cl.Close()
	c.await(0, "without clients", func(s VolumeStatus) bool { return s.Holder == "" })
	c.awaitHealthy(0, 1, 2)
	c.equalImages(0, 1, 2)
	return now
}

func TestRollbackBringsABookmarkBackAndCanBeUndone(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.volume.Size = 8 << 20
		r := seeded(t)
		c.start(0, 1, 2)
		cl := c.connect(0, "db1")
		old := make([]byte, 8<<20)
		copy(old, noise(r, 5<<20))
		for off := 0; off < 5<<20; off += 1 << 20 {
			cl.write(int64(off), old[off:off+1<<20])
		}
		cl.Close()
		c.bookmark(0, "old")
		now := c.spoilVolume(r, old)

		for _, who := range []ClientInfo{{Identity: "backup", ReadOnly: true}, {Identity: "idle"}} { // they have written nothing
			open := c.connectAs(2, who)
			var refusal *client.CommandError
			if _, err := command[client.RollbackReport](t.Context(), c.vol(0), "rollback", `{"to":"old"}`); !errors.As(err, &refusal) || !strings.Contains(refusal.Text, who.Identity) {
				t.Fatalf("a rollback below client %s: %v", who.Identity, err)
			}
			open.Close()
		}
		for to, why := range map[string]string{"9999-01-31": "in the future", "999999": "has no number 999999"} {
			if _, err := command[client.RollbackReport](t.Context(), c.vol(0), "rollback", `{"to":"`+to+`"}`); err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("a rollback to %s: %v, want %q", to, err, why)
			}
		}
		held := c.connect(2, "db2")
		held.write(7<<20, now[7<<20:7<<20+512])
		var refusal *client.CommandError
		if _, err := command[client.RollbackReport](t.Context(), c.vol(0), "rollback", `{"to":"old"}`); !errors.As(err, &refusal) || !strings.Contains(refusal.Text, "db2") {
			t.Fatalf("a rollback below a client: %v", err)
		}
		held.Close()
		c.await(0, "without clients", func(s VolumeStatus) bool { return s.Holder == "" })
		if r, err := command[client.RollbackReport](t.Context(), c.vol(0), "rollback", `{"to":"old","dry_run":true}`); err != nil || r.Done || r.Bytes < 2<<20 || r.Extents == 0 || r.Undo != "" {
			t.Fatalf("a dry run: %+v, %v", r, err)
		}
		c.wantVolume(now, 0, 1, 2)
		done, err := command[client.RollbackReport](t.Context(), c.vol(0), "rollback", `{"to":"old"}`)
		if err != nil || !done.Done {
			t.Fatalf("rollback: %+v, %v", done, err)
		}
		c.wantVolume(old, 0, 1, 2)
		if again, err := command[client.RollbackReport](t.Context(), c.vol(0), "rollback", `{"to":"`+done.Undo+`"}`); err != nil || !again.Done {
			t.Fatalf("undo it: %+v, %v", again, err)
		}
		c.wantVolume(now, 0, 1, 2)
	})
}

// The master dies in the middle. Nobody is let in to a mixture, and the next master goes on.
func TestRollbackOutlivesTheMaster(t *testing.T) {
	for range 4 {
		inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
			c.volume.Size = 8 << 20
			r := seeded(t)
			c.start(0, 1, 2)
			old := make([]byte, 8<<20)
			copy(old, noise(r, 1<<20))
			cl := c.connect(0, "db1")
			cl.write(0, old[:1<<20])
			cl.Close()
			c.bookmark(0, "old")
			c.spoilVolume(r, old)
			ctx, cancel := context.WithCancel(t.Context())
			master, answered := c.vol(0), make(chan struct{})
			go func() {
				defer close(answered)
				_, _ = NewRefill(master.s).RollBack(ctx, master, client.RollbackRequest{To: "old"}) // the master dies
			}()
			c.await(1, "going back", func(VolumeStatus) bool { _, goes := c.vol(1).past.Back(); return goes })
			time.Sleep(time.Duration(r.Int64N(int64(1100 * time.Millisecond))))
			if _, goes := c.vol(1).past.Back(); goes {
				if _, err := c.vol(1).Connect(t.Context(), ClientInfo{Identity: "db1"}); !errors.Is(err, ErrAborted) {
					t.Errorf("a client is let in to a mixture: %v", err)
				}
			}
			cancel()
			<-answered
			c.kill(0)
			if p, err := c.promote(1, replica.Promote{OldMasterDead: true}); err != nil || !p.Allowed {
				t.Fatalf("promote: %+v, %v", p, err)
			}
			for _, i := range []int{1, 2} {
				c.await(i, "back", func(VolumeStatus) bool { _, goes := c.vol(i).past.Back(); return !goes })
			}
			c.wantVolume(old, 1, 2)
		})
	}
}

// Bug: a rollback began on a disk without room for its undo data, and no client was admitted until space was freed.
func TestRollbackIsRefusedWhereAServerLacksRoom(t *testing.T) {
	inBubble(t, 2, nil, func(t *testing.T, c *cluster) {
		var free atomic.Int64 // on b's disk
		free.Store(1 << 40)
		c.volume.Size = 8 << 20
		c.change = func(o *Options) {
			open := o.OpenJournal
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				if o.ID == c.addrs[1].ID {
					j.FreeBytes = func() (int64, error) { return free.Load(), nil }
				}
				return open(j)
			}
		}
		c.start(0, 1)
		cl := c.connect(0, "db1")
		r := seeded(t)
		cl.write(0, noise(r, 3<<20))
		c.bookmark(0, "old")
		cl.write(0, noise(r, 3<<20))
		cl.Close()
		c.await(0, "without clients", func(s VolumeStatus) bool { return s.Holder == "" })
		c.awaitHealthy(0, 1)
		free.Store(1 << 20)
		time.Sleep(time.Minute) // virtual: the journal looks at its disk again
		back := func(body string) (client.RollbackReport, error) {
			return command[client.RollbackReport](t.Context(), c.vol(0), "rollback", body)
		}
		if r, err := back(`{"to":"old","dry_run":true}`); err != nil || len(r.Short) != 1 || r.Short["b"] != 1<<20 {
			t.Errorf("a dry run: %+v, %v, want b to have 1 MiB", r, err)
		}
		var refusal *client.CommandError
		if _, err := back(`{"to":"old"}`); !errors.As(err, &refusal) || !strings.Contains(refusal.Text, "server b has room for 1 MiB") {
			t.Errorf("a rollback without room: %v", err)
		}
		free.Store(1 << 40)
		time.Sleep(time.Minute)
		if r, err := back(`{"to":"old"}`); err != nil || !r.Done {
			t.Errorf("a rollback with room: %+v, %v", r, err)
		}
	})
}

// Bug: the slaves learned late that the rollback had ended, and refused the client that attached next.
func TestEveryServerAdmitsClientsRightAfterARollback(t *testing.T) {
	withTwoDays(t, false, nil, func(t *testing.T, c *cluster) {
		for _, day := range []string{"monday", "friday", "monday"} {
			if r, err := c.rollback(0, `{"to":"`+day+`","force":true}`); err != nil || !r.Done {
				t.Fatalf("%+v, %v", r, err)
			}
			c.wantDay(1, "vol0", day)
			c.wantDay(2, "vol0", day)
		}
	})
}
