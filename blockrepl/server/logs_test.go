package server_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2"
)

// spoilState damages the state of a volume's log in the journal of a stopped server;
// with all, its records are gone too, as trimmed ones are.
func (c *cluster) spoilState(i int, id record.VolumeID, all bool) {
	c.T.Helper()
	db, err := pebble.Open(filepath.Join(c.Dir, c.Addrs[i].ID.String(), "journal"), &pebble.Options{FormatMajorVersion: pebble.FormatNewest})
	if err != nil {
		c.T.Fatal(err)
	}
	defer db.Close()
	key := append([]byte{'l'}, id[:]...)
	v, closer, err := db.Get(key)
	if err != nil {
		c.T.Fatal(err)
	}
	v = bytes.Clone(v)
	closer.Close()
	v[20] ^= 1
	if err := db.Set(key, v, pebble.Sync); err != nil {
		c.T.Fatal(err)
	}
	if all {
		key[0] = 'r'
		if err := db.DeleteRange(key, append(bytes.Clone(key), bytes.Repeat([]byte{0xff}, 13)...), pebble.Sync); err != nil {
			c.T.Fatal(err)
		}
	}
}

// A damaged state of one volume's log kept the server from starting, with all its
// volumes.
func TestDamagedJournalStateOfAVolumeLeavesTheOthersAlone(t *testing.T) {
	for name, all := range map[string]bool{"records are there": false, "without records": true} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 2, nil)
			c.two()
			c.Start(0, 1)
			c.AwaitHealthy(0, 1)
			one := bytes.Repeat([]byte("1"), 4096)
			first, second := c.ConnectTo(0, "vol0"), c.ConnectTo(0, "vol1")
			for i := range int64(4) {
				first.Write(i*4096, one)
				second.Write(i*4096, one)
			}
			uuid := c.Vol(0).UUID()
			c.Kill(1)
			c.spoilState(1, uuid, all)
			for range 2 { // the second run uses the findings of the first
				c.Start(1)
				st := c.Await(1, "not believed", func(s VolumeStatus) bool { return s.State == StateDiverged && s.Reason != "" })
				if !strings.Contains(st.Next, "blockrepl volume member exclude vol0 b") {
					t.Errorf("status says %q, and then: %q", st.Reason, st.Next)
				}
				second.Write(1<<20, one)
				if _, err := c.Promote(1, replica.Promote{OldMasterDead: true}); err == nil {
					t.Error("a server that is not believed was promoted")
				}
				c.Kill(1)
			}
			c.Start(1)
			if err := c.Forget(0, "b", true); err != nil {
				t.Fatal(err)
			}
			c.AwaitHealthy(0, 1)
			first.Write(1<<20, one)
			c.EqualImages(0, 1)
		})
	}
}

// spoilOldKeys flips a bit in a table of server i that holds old copies of what its
// journal keeps beside the records, and the name of its format; the present ones are in
// a newer table.
func (c *cluster) spoilOldKeys(i int) {
	c.T.Helper()
	dir := filepath.Join(c.Dir, c.Addrs[i].ID.String(), "journal")
	o := &pebble.Options{FormatMajorVersion: pebble.FormatNewest, DisableAutomaticCompactions: true}
	for i := range o.Levels {
		o.Levels[i].BlockSize = 256 // such as these have when they are many
	}
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionNone })
	db, err := pebble.Open(dir, o)
	if err != nil {
		c.T.Fatal(err)
	}
	if err := db.Compact(c.T.Context(), []byte{'a'}, []byte{'z'}, false); err != nil {
		c.T.Fatal(err)
	}
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{'l'}, UpperBound: []byte{'r'}})
	if err != nil {
		c.T.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		if err := db.Set(bytes.Clone(it.Key()), bytes.Clone(it.Value()), pebble.Sync); err != nil {
			c.T.Fatal(err)
		}
	}
	if err := errors.Join(it.Close(), db.Flush(), db.Close()); err != nil {
		c.T.Fatal(err)
	}
	sections, err := filepath.Glob(filepath.Join(dir, "*.sst"))
	if err != nil {
		c.T.Fatal(err)
	}
	for _, name := range sections {
		b, err := os.ReadFile(name)
		if err != nil {
			c.T.Fatal(err)
		}
		if at := bytes.Index(b, []byte("blockrepl journal 1")); at >= 0 {
			b[at] ^= 1
			if err := os.WriteFile(name, b, 0o600); err != nil {
				c.T.Fatal(err)
			}
			return
		}
	}
	c.T.Fatal("no table has the format's name")
}

// A flipped bit among old values, of which the present ones were whole in a newer table,
// kept the server from starting.
func TestDamagedOldKeysOfAJournalHarmNoVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		c.two()
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		one := bytes.Repeat([]byte("1"), 4096)
		first, second := c.ConnectTo(0, "vol0"), c.ConnectTo(0, "vol1")
		first.Write(0, one)
		second.Write(0, one)
		c.Stop(1, false)
		c.spoilOldKeys(1)
		c.Start(1)
		c.AwaitHealthy(0, 1)
		first.Write(4096, one)
		second.Write(4096, one)
		for _, v := range c.Servers[1].Volumes() {
			c.awaitOf(v, "healthy", func(s VolumeStatus) bool { return s.State == StateHealthy })
		}
	})
}

// Nobody else has the records of an only server: they are found, for the operator to
// decide on.
func TestSoleServerFindsItsRecordsWithoutTheLogsState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		c.Start(0)
		c.keepRecords(0)
		w := c.Connect(0, "db1")
		for i := range int64(8) {
			w.Write(i*4096, bytes.Repeat([]byte{byte(i + 1)}, 4096))
		}
		uuid, log := c.Vol(0).UUID(), c.Vol(0).Journal()
		c.Kill(0) // without a checkpoint: the image may lack all of it
		last := log.Last()
		c.spoilState(0, uuid, false)
		c.Start(0)
		st := c.Await(0, "not believed", func(s VolumeStatus) bool { return s.State == StateDiverged })
		if !strings.Contains(st.Reason, "state is damaged") || !strings.Contains(st.Next, "blockrepl volume promote vol0") {
			t.Errorf("status says %q, and then: %q", st.Reason, st.Next)
		}
		if got := c.Vol(0).Journal().Last(); got != last {
			t.Errorf("the log ends at %s, want %s", got, last)
		}
		if _, err := c.Promote(0, replica.Promote{AcceptLoss: true}); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0)
		w = c.Connect(0, "db1")
		for i := range int64(8) {
			w.WantRead(i*4096, bytes.Repeat([]byte{byte(i + 1)}, 4096))
		}
	})
}

// Without records the image is ahead of the journal, and must get the next writes.
func TestSoleServerSurvivesLosingTheLogsStateAndRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		c.Start(0)
		w := c.Connect(0, "db1")
		for i := range int64(8) {
			w.Write(i*4096, bytes.Repeat([]byte{byte(i + 1)}, 4096))
		}
		uuid := c.Vol(0).UUID()
		c.Stop(0, false)
		c.spoilState(0, uuid, true)
		c.Start(0)
		c.Await(0, "not believed", func(s VolumeStatus) bool { return s.State == StateDiverged })
		if _, err := c.Promote(0, replica.Promote{AcceptLoss: true}); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0)
		w = c.Connect(0, "db1")
		w.WantRead(7*4096, bytes.Repeat([]byte{8}, 4096))
		w.Write(0, bytes.Repeat([]byte{9}, 4096))
		w.WantRead(0, bytes.Repeat([]byte{9}, 4096))
	})
}

// A volume that was removed from the journals of all its servers, and then given up, may come again under its
// name, and knows nothing of the old one. The promises and memories from before the
// old one existed kept the new one from coming into being.
func TestRemovedVolumeCanBeCreatedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, nil)
		c.Start(0, 1, 2)
		c.Connect(0, "client").Write(0, bytes.Repeat([]byte("1"), 4096))
		c.AwaitHealthy(0, 1, 2)
		old := c.Vol(0).UUID()
		c.Stop(0, false)
		if err := os.RemoveAll(c.Options(0).DataDir); err != nil {
			t.Fatal(err)
		}
		c.Start(0) // it promises an epoch before it has the volume
		if _, err := c.Promote(1, replica.Promote{OldMasterDead: true}); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0, 1, 2)
		for i := range 3 {
			c.Stop(i, false)
		}
		for i := range 3 {
			j, err := journal.Open(journal.Options{Dir: datadir.JournalDir(c.Options(i).DataDir)})
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(datadir.RemoveVolume(j, c.Volume.Name, old), j.Close(), os.Remove(c.imagePath(i))); err != nil {
				t.Fatal(err)
			}
		}
		c.Start(0, 1, 2)
		if time.Sleep(10 * time.Second); !c.Vol(0).UUID().IsZero() {
			t.Fatal("the table has made an empty volume in the place of one that the directory lists")
		}
		if _, err := c.Servers[0].Lifecycle().Remove(t.Context(), c.Volume.Name, lifecycle.Forced); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if c.Vol(0) != nil {
			t.Fatal("the table has made a volume in the place of a removed one")
		}
		if err := c.create(0, c.Volume.Name, client.CreateRequest{SizeBytes: c.Volume.Size}); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0, 1, 2)
		if now := c.Vol(0).UUID(); now == old {
			t.Errorf("it is still %v", now)
		}
		c.Connect(1, "client").WantRead(0, make([]byte, 4096))
		c.EqualImages(0, 1, 2)
	})
}
