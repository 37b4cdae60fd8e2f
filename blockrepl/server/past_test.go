package server

import (
	"bytes"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/past"
	"github.com/blockrepl/blockrepl/journal"
)

// bookmark has the cluster take one by way of server i.
func (c *cluster) bookmark(i int, name string) {
	c.t.Helper()
	if _, err := c.vol(i).Command(c.t.Context(), func(id uint64) replica.Event {
		return replica.Bookmark{ID: id, Bookmark: writers.Bookmark{Name: name}}
	}); err != nil {
		c.t.Fatalf("bookmark %s by way of %s: %v", name, c.addrs[i].ID, err)
	}
}

// wantPast compares a bookmark's content on server i, and returns it.
func (c *cluster) wantPast(i int, name string, want []byte) past.Bookmark {
	c.t.Helper()
	var found past.Bookmark
	c.await(i, "has bookmark "+name, func(VolumeStatus) bool {
		for _, b := range c.vol(i).timeline.Bookmarks() {
			if b.Name == name {
				found = b
			}
		}
		return found.Name != ""
	})
	v, err := c.vol(i).timeline.LookAt(c.t.Context(), found.Seq)
	if err != nil {
		c.t.Fatal(err)
	}
	defer v.Close()
	got := make([]byte, len(want))
	if err := v.ReadAt(got, 0); err != nil {
		c.t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		c.t.Errorf("bookmark %s at %s is not what the volume held", name, c.addrs[i].ID)
	}
	return found
}

func TestBookmarkIsTheSameOnAllServersAndOutlivesTheMaster(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		r := seeded(t)
		c.start(0, 1, 2)
		cl := c.connect(0, "client")
		old := noise(r, 256<<10)
		cl.write(0, old)
		c.bookmark(1, "before")
		for range 50 {
			cl.write(int64(512*r.IntN(400)), noise(r, 512*(1+r.IntN(40))))
		}
		at := c.wantPast(0, "before", old)
		for _, i := range []int{1, 2} {
			if b := c.wantPast(i, "before", old); b.Seq != at.Seq || b.Time != at.Time || b.Size != at.Size {
				t.Errorf("server %s has %+v, server a %+v", c.addrs[i].ID, b, at)
			}
		}
		c.kill(0)
		if p, err := c.promote(1, replica.Promote{OldMasterDead: true}); err != nil || !p.Allowed {
			t.Fatalf("promote: %+v, %v", p, err)
		}
		cl = c.connect(1, "client")
		cl.write(0, noise(r, 128<<10))
		c.wantPast(1, "before", old)
		c.kill(2)
		c.start(0, 2)
		c.awaitHealthy(0, 1, 2)
		for i := range 3 {
			c.wantPast(i, "before", old)
		}
	})
}

// A resynced server loses its bookmarks: its image was changed by other means than records. It takes
// the next bookmark as the others do.
func TestResyncedServerHasNoPastBeforeIt(t *testing.T) {
	inBubble(t, 3, patient, func(t *testing.T, c *cluster) {
		c.volume.Keep = 1 << 20
		r := seeded(t)
		c.start(0, 1, 2)
		cl := c.connect(0, "client")
		old := noise(r, 1<<20)
		cl.write(0, old)
		c.awaitHealthy(0, 1, 2)
		c.bookmark(0, "early")
		c.wantPast(2, "early", old)
		c.kill(2)
		if err := c.forget(0, "c", false); err != nil {
			t.Fatal(err)
		}
		for range 200 {
			cl.write(int64(4096*r.IntN(200)), noise(r, 64<<10))
		}
		c.await(0, "trimmed", func(s VolumeStatus) bool { return s.FirstKept > 100 })
		c.start(2)
		c.awaitHealthy(0, 1, 2)
		if list := c.vol(2).timeline.Bookmarks(); len(list) != 0 {
			t.Errorf("the resynced server has bookmarks: %+v", list)
		}
		c.wantPast(0, "early", old)
		now := cl.read(0, 1<<20)
		c.bookmark(2, "late")
		cl.write(0, old)
		for i := range 3 {
			c.wantPast(i, "late", now)
		}
	})
}

// An older program changes the image and keeps nothing. The state that it stores reveals that.
func TestBookmarksGoWhenAnOlderVersionChangedTheImage(t *testing.T) {
	inBubble(t, 1, nil, func(t *testing.T, c *cluster) {
		r := seeded(t)
		c.start(0)
		old := noise(r, 64<<10)
		c.connect(0, "client").write(0, old)
		c.bookmark(0, "early")
		c.stop(0, false)
		c.start(0)
		c.wantPast(0, "early", old)
		c.stop(0, false)
		c.unsealed(0)
		c.start(0)
		if list := c.vol(0).timeline.Bookmarks(); len(list) != 0 {
			t.Errorf("there are bookmarks: %+v", list)
		}
	})
}

// offline opens the volume's log of a server that is off.
func (c *cluster) offline(i int, do func(*journal.Log)) {
	c.t.Helper()
	o := c.options(i)
	j, err := o.OpenJournal(journal.Options{Dir: datadir.JournalDir(o.DataDir)})
	if err != nil {
		c.t.Fatal(err)
	}
	logs, err := logsByName(j)
	if err != nil {
		c.t.Fatal(err)
	}
	do(logs[c.volume.Name])
	if err := j.Close(); err != nil {
		c.t.Fatal(err)
	}
}

// unsealed stores a volume's small state as older versions did: without its seal. The server is off.
func (c *cluster) unsealed(i int) {
	c.t.Helper()
	c.offline(i, func(log *journal.Log) {
		hard, _, err := datadir.LoadHard(log)
		if err != nil {
			c.t.Fatal(err)
		}
		hard.Lease++ // it is another one
		p, err := log.Write(journal.Batch{Meta: datadir.MetaOps(&saved.Store{Hard: &hard})[:1]})
		if err == nil {
			err = p.Wait()
		}
		if err != nil {
			c.t.Fatal(err)
		}
	})
}
