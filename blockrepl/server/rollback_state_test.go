package server

import (
	"bytes"
	"context"
	"errors"
	"os"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// renew puts an empty machine in the place of server i, and has it resynced.
func (c *cluster) renew(i, master int) {
	c.t.Helper()
	c.kill(i)
	if err := c.forget(master, c.addrs[i].ID.String(), true); err != nil {
		c.t.Fatal(err)
	}
	if err := os.RemoveAll(c.options(i).DataDir); err != nil {
		c.t.Fatal(err)
	}
	c.start(i)
	id := c.addrs[i].ID.String()
	c.await(master, "with server "+id, func(s VolumeStatus) bool {
		for _, in := range s.InSync {
			if in == id {
				return true
			}
		}
		return false
	})
}

// lead makes server i the master, in the place of one that was killed.
func (c *cluster) lead(i int) {
	c.t.Helper()
	if p, err := c.promote(i, replica.Promote{OldMasterDead: true}); err != nil || !p.Allowed {
		c.t.Fatalf("promote: %+v, %v", p, err)
	}
}

func (c *cluster) rollback(i int, body string) (client.RollbackReport, error) {
	return command[client.RollbackReport](c.t.Context(), c.vol(i), "rollback", body)
}

// beginRollback has the master begin to go back, and returns a function that ends the command.
func (c *cluster) beginRollback(master int, to string, seenBy ...int) (end func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	v, answered := c.vol(master), make(chan struct{})
	go func() {
		defer close(answered)
		_, _ = NewRefill(v.s).RollBack(ctx, v, client.RollbackRequest{To: to}) // the master dies
	}()
	for _, i := range seenBy {
		c.await(i, "going back", func(VolumeStatus) bool { return c.vol(i).PendingRollback() != nil })
	}
	return func() { cancel(); <-answered }
}

func (c *cluster) awaitBack(which ...int) {
	c.t.Helper()
	for _, i := range which {
		c.await(i, "back", func(VolumeStatus) bool { return c.vol(i).PendingRollback() == nil })
	}
}

func (c *cluster) wantNobodyLetIn(i int) {
	c.t.Helper()
	if conn, err := c.vol(i).Connect(c.t.Context(), ClientInfo{Identity: "db1"}); !errors.Is(err, ErrAborted) {
		c.t.Errorf("server %s lets a client in to a mixture: %v", c.addrs[i].ID, err)
		if err == nil {
			conn.Close()
		}
	}
}

// gone is a cluster of which a alone has the content of bookmark "old": b and c were replaced since. a
// died on the way back there, and b leads. It returns the content at the bookmark, and that before the rollback.
func (c *cluster) gone() (old, now []byte) {
	c.t.Helper()
	r := seeded(c.t)
	c.start(0, 1, 2)
	old = make([]byte, c.volume.Size)
	copy(old, noise(r, 2<<20))
	cl := c.connect(0, "db1")
	cl.write(0, old[:2<<20])
	cl.Leave()
	cl.Close()
	c.bookmark(0, "old")
	now = c.spoilVolume(r, old)
	c.renew(1, 0)
	c.renew(2, 0)
	end := c.beginRollback(0, "old", 1, 2)
	time.Sleep(time.Duration(r.Int64N(int64(1100 * time.Millisecond))))
	c.kill(0)
	end()
	c.lead(1)
	return old, now
}

// Bug: the next master had been resynced since the bookmark, and no client got in any more.
func TestRollbackReadsOldContentFromAnyServer(t *testing.T) {
	for range 3 {
		synctest.Test(t, func(t *testing.T) {
			c := newDiskCluster(t, 3, nil)
			c.volume.Size = 8 << 20
			old, _ := c.gone()
			if c.vol(1).PendingRollback() == nil {
				return // a was faster
			}
			c.await(1, "reporting a stalled rollback", func(VolumeStatus) bool { return c.vol(1).rollbackStall.Load() != nil })
			if lost := c.vol(1).Local().RollbackStall; len(lost.Silent) != 1 || lost.Silent[0] != "a" || lost.Undo == "" {
				t.Errorf("nobody can show the old content: %+v", lost)
			}
			c.wantNobodyLetIn(1)
			c.start(0)
			c.awaitBack(0, 1, 2)
			c.awaitHealthy(0, 1, 2)
			c.wantVolume(old, 0, 1, 2)
			if c.vol(1).Local().RollbackStall != nil {
				t.Error("status still says that the rollback gets no further")
			}
		})
	}
}

// Bug: a server whose image was copied while the volume went back did not know that, and let clients in to a mixture.
func TestServerResyncedDuringARollbackLearnsOfIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		c.volume.Size = 8 << 20
		_, now := c.gone()
		if c.vol(1).PendingRollback() == nil {
			return
		}
		undo := c.vol(1).PendingRollback().Name
		c.renew(2, 1)
		c.wantNobodyLetIn(2)
		c.kill(1)
		c.lead(2)
		c.wantNobodyLetIn(2)
		c.kill(2) // it is stored, too
		c.start(2)
		c.await(2, "master", func(s VolumeStatus) bool { return s.Master == "c" })
		c.wantNobodyLetIn(2)
		c.start(1)
		c.await(2, "with b", func(s VolumeStatus) bool { return len(s.InSync) > 1 })
		if r, err := c.rollback(2, `{"to":"`+undo+`"}`); err != nil || !r.Done {
			t.Fatalf("undo it by what b has: %+v, %v", r, err)
		}
		c.wantVolume(now, 1, 2)
	})
}

// The server with the old content is gone for good. The bookmark from before the rollback is the way out.
func TestRollbackThatCannotFinishIsUndone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		c.volume.Size = 8 << 20
		_, now := c.gone()
		if c.vol(1).PendingRollback() == nil {
			return
		}
		c.await(1, "reporting a stalled rollback", func(VolumeStatus) bool { return c.vol(1).rollbackStall.Load() != nil })
		undo := c.vol(1).PendingRollback().Name
		if r, err := c.rollback(1, `{"to":"`+undo+`"}`); err != nil || !r.Done || r.Undo != "" {
			t.Fatalf("undo a rollback that is under way: %+v, %v", r, err)
		}
		c.awaitBack(1, 2)
		c.wantVolume(now, 1, 2)
		if list := c.vol(1).timeline.Bookmarks(); len(list) != 1 || list[0].Name != undo || list[0].Back != 0 {
			t.Errorf("bookmarks after that: %+v, want %s", list, undo)
		}
		c.start(0)
		c.awaitHealthy(0, 1, 2)
		c.wantVolume(now, 0, 1, 2)
	})
}

// Bug: a moment was refused since one server lacked its records, though others had them.
func TestRollbackToAMomentThatTheMasterCannotShow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		c.volume.Size = 8 << 20
		r := seeded(t)
		c.start(0, 1, 2)
		cl := c.connect(0, "db1")
		cl.write(0, noise(r, 1<<20))
		if err := c.vol(0).timeline.SetHistory(t.Context(), time.Hour); err != nil {
			t.Fatal(err)
		}
		p := noise(r, 1<<20)
		cl.write(1<<19, p)
		old, seq := cl.read(0, 8<<20), c.vol(0).published.commit.Load()
		cl.Leave()
		cl.Close()
		now := c.spoilVolume(r, old)
		c.renew(1, 0)
		c.stop(0, true)
		c.await(1, "master", func(s VolumeStatus) bool { return s.Master == "b" })
		c.start(0)
		c.awaitHealthy(0, 1, 2)
		if r, err := c.rollback(1, `{"to":"`+strconv.FormatUint(seq, 10)+`"}`); err != nil || !r.Done || r.To.Seq != seq {
			t.Fatalf("rollback: %+v, %v", r, err)
		}
		c.wantVolume(old, 0, 1, 2)
		if bytes.Equal(old, now) {
			t.Error("nothing had changed")
		}
	})
}

// Servers die and are replaced in the middle of a rollback, in any order. It ends by itself when they are back, and
// nobody is let in to a mixture.
func TestRollbackOutlivesAnyServers(t *testing.T) {
	for range 2 {
		synctest.Test(t, func(t *testing.T) {
			c := newDiskCluster(t, 3, nil)
			c.volume.Size, c.volume.OnDegraded = 8<<20, roster.Majority
			r := seeded(t)
			pause := func() { time.Sleep(time.Duration(r.Int64N(int64(2 * time.Second)))) }
			c.start(0, 1, 2)
			old := make([]byte, c.volume.Size)
			copy(old, noise(r, 2<<20))
			cl := c.connect(0, "db1")
			cl.write(0, old[:2<<20])
			cl.Leave()
			cl.Close()
			c.bookmark(0, "old")
			now := c.spoilVolume(r, old)
			if r.IntN(2) == 0 {
				c.renew(1+r.IntN(2), 0) // a keeps the old content
			}
			end := c.beginRollback(0, "old", 0, 1, 2)
			for range 1 + r.IntN(5) {
				pause()
				switch which := r.IntN(4); {
				case which == 3:
					t.Log("all are killed")
					for i := range 3 {
						c.kill(i)
					}
					c.start(0, 1, 2)
				case c.servers[which] != nil:
					t.Log("killed:", c.addrs[which].ID)
					c.kill(which)
				default:
					c.start(which)
				}
				for i := range 3 {
					if c.servers[i] == nil || c.vol(i).PendingRollback() == nil {
						continue
					}
					if conn, err := c.vol(i).Connect(t.Context(), ClientInfo{Identity: "db1", ReadOnly: true}); err == nil {
						p := make([]byte, len(old)) // it ended just now
						if err := conn.ReadAt(t.Context(), p, 0); err == nil && !bytes.Equal(p, old) {
							t.Errorf("server %s shows a mixture", c.addrs[i].ID)
						}
						conn.Close()
					}
				}
			}
			end()
			for i := range 3 {
				if c.servers[i] == nil {
					c.start(i)
				}
			}
			c.awaitBack(0, 1, 2)
			c.awaitHealthy(0, 1, 2)
			c.wantVolume(old, 0, 1, 2)
			for i := range 3 {
				if c.status(i).Master != c.addrs[i].ID.String() {
					continue
				}
				for _, b := range c.vol(i).timeline.Bookmarks() {
					if b.Name == "old" {
						continue
					}
					if r, err := c.rollback(i, `{"to":"`+b.Name+`"}`); err != nil || !r.Done {
						t.Errorf("undo it: %+v, %v", r, err)
					}
					c.wantVolume(now, 0, 1, 2)
					break
				}
			}
		})
	}
}
