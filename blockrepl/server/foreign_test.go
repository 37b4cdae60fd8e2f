package server_test

import (
	"bytes"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// countLines lets server id's log lines with this text be counted.
func countLines(o *Options, id, text string, n *atomic.Int64) {
	if o.ID != record.MustServerID(id) {
		return
	}
	o.Logger = slog.New(slog.NewTextHandler(lineWriter(func(line []byte) {
		if bytes.Contains(line, []byte(text)) {
			n.Add(1)
		}
	}), nil))
}

// Bug: a server silently dropped messages about a volume it lacked, so its peers saw it as unresponsive
// without a reason.
func TestServerReportsAMissingVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reported atomic.Int64
		c := newMemCluster(t, 2, nil)
		c.two()
		both := c.Change
		lacks := true
		c.Change = func(o *Options) {
			both(o)
			if o.ID == record.MustServerID("b") && lacks {
				o.Volumes = o.Volumes[:1]
			}
			countLines(o, "b", "counts on this server", &reported)
		}
		c.Start(0, 1)
		c.AwaitHealthy(0, 1) // vol0 continues
		v := c.Servers[0].Volume("vol1")
		named := func(s VolumeStatus) bool {
			return strings.Contains(s.Peers[0].Reason, `volume "vol1" is not in the configuration of server b`)
		}
		c.awaitOf(v, "blank, and why", named)
		lacks = false
		c.Stop(1, false)
		c.Start(1)
		c.awaitOf(v, "created", func(s VolumeStatus) bool { return s.State == StateHealthy })
		if n := reported.Load(); n != 1 {
			t.Errorf("b logged it %d times, want once", n)
		}
	})
}

// A volume that two of three servers have is no business of the third.
func TestNonMemberDoesNotReportAMissingVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reported atomic.Int64
		c := newMemCluster(t, 3, nil)
		c.two()
		both := c.Change
		c.Change = func(o *Options) {
			both(o)
			if o.ID == record.MustServerID("c") {
				o.Volumes = o.Volumes[:1]
			} else {
				o.Volumes[1].Servers = o.Volumes[1].Servers[:2]
			}
			countLines(o, "c", "counts on this server", &reported)
		}
		c.Start(2, 1) // b, blank, greets c too
		c.Await(1, "linked", func(s VolumeStatus) bool { return s.Peers[1].State != "down" })
		c.Start(0)
		c.AwaitHealthy(0, 1, 2)
		c.awaitOf(c.Servers[0].Volume("vol1"), "created", func(s VolumeStatus) bool { return s.State == StateHealthy })
		if n := reported.Load(); n != 0 {
			t.Errorf("c logged %d times that it is counted on", n)
		}
	})
}

// Different volumes with the same name, as after recreating a cluster, exchange no data.
func TestNamesakeVolumeIsReportedAndLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		dir, kept := c.Options(1).DataDir, c.Options(1).DataDir+".old"
		one, two := bytes.Repeat([]byte("1"), 4096), bytes.Repeat([]byte("2"), 4096)
		c.Start(0, 1)
		c.Connect(0, "client").Write(0, one)
		c.EqualImages(0, 1)
		c.Stop(1, false)
		c.Stop(0, false)
		if err := os.Rename(dir, kept); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(c.Options(0).DataDir); err != nil {
			t.Fatal(err)
		}
		c.Start(0, 1)
		c.Connect(0, "client").Write(0, two)
		c.EqualImages(0, 1)
		c.Stop(1, false)
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(kept, dir); err != nil {
			t.Fatal(err)
		}
		c.Start(1)
		for i := range 2 {
			c.Await(i, "another volume named", func(s VolumeStatus) bool {
				return s.Peers[0].State == "down" && strings.Contains(s.Peers[0].Reason, "that server holds another volume of this name")
			})
		}
		c.Await(0, "writes wait", func(s VolumeStatus) bool {
			return s.State == StateSuspended && strings.Contains(s.Reason, "another volume of this name") && strings.Contains(s.Next, "volume member exclude vol0 b")
		})
		// Forgetting b does not touch its data.
		if err := c.Forget(0, "b", true); err != nil {
			t.Fatal(err)
		}
		c.Await(0, "serving without b", func(s VolumeStatus) bool { return s.State == StateDegraded })
		if p := make([]byte, len(one)); c.Vol(1).Image.ReadAt(p, 0) != nil || !bytes.Equal(p, one) {
			t.Errorf("b's image begins with %q, want its own", p[:4])
		}
		// With an empty data directory it is filled.
		c.Stop(1, false)
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		c.Start(1)
		c.AwaitHealthy(0, 1)
		c.EqualImages(0, 1)
	})
}

// The size in the configuration is that of the creation. Another one later changed
// nothing, and nothing said so.
func TestConfiguredSizeMismatchIsReportedAndIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reported atomic.Int64
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Connect(0, "client").Write(servertest.VolumeSize-4096, make([]byte, 4096))
		c.Change = func(o *Options) {
			if o.ID == record.MustServerID("b") {
				o.Volumes = []volume.Options{o.Volumes[0]}
				o.Volumes[0].Size = servertest.VolumeSize / 2
			}
			countLines(o, "b", "another size than the configuration", &reported)
		}
		c.Stop(1, false)
		c.Start(1)
		c.AwaitHealthy(0, 1)
		c.ConnectAs(1, volume.ClientInfo{Identity: "client", Takeover: true}).Write(servertest.VolumeSize-4096, bytes.Repeat([]byte("1"), 4096))
		if st := c.Status(1); st.SizeBytes != servertest.VolumeSize || reported.Load() != 1 {
			t.Errorf("b says %d bytes, and logs it %d times", st.SizeBytes, reported.Load())
		}
		c.EqualImages(0, 1)
	})
}
