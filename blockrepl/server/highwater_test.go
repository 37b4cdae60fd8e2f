package server_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A journal directory that was restored from an older copy.
func TestServerWithAnOlderJournalIsDistrusted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, servertest.Patient)
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		cl := c.Connect(0, "client")
		cl.Write(0, servertest.Noise(r, 4096))
		c.AwaitHealthy(0, 1, 2)
		c.Kill(2)
		data := c.Options(2).DataDir
		old := t.TempDir()
		if err := os.CopyFS(filepath.Join(old, "journal"), os.DirFS(datadir.JournalDir(data))); err != nil {
			t.Fatal(err)
		}
		c.Start(2)
		for range 20 {
			cl.Write(int64(512*r.IntN(100)), servertest.Noise(r, 4096))
		}
		c.AwaitHealthy(0, 1, 2)
		c.Kill(2)
		if err := os.RemoveAll(datadir.JournalDir(data)); err != nil {
			t.Fatal(err)
		}
		if err := os.CopyFS(datadir.JournalDir(data), os.DirFS(filepath.Join(old, "journal"))); err != nil {
			t.Fatal(err)
		}
		c.Start(2)
		c.Await(2, "diverged", func(s VolumeStatus) bool { return s.State == StateDiverged })
		c.Await(0, "suspended", func(s VolumeStatus) bool { return s.State == StateSuspended })
		if err := c.Forget(0, "c", false); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0, 1, 2)
		c.EqualImages(0, 1, 2)
	})
}

// A server alone has no peers that remember; its own high-water marks do.
func TestSoleServerDetectsALostJournalEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		r := servertest.Seeded(t)
		c.Start(0)
		cl := c.Connect(0, "client")
		cl.Write(0, servertest.Noise(r, 4096))
		c.Kill(0)
		data := c.Options(0).DataDir
		old := t.TempDir()
		if err := os.CopyFS(filepath.Join(old, "journal"), os.DirFS(datadir.JournalDir(data))); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		cl = c.Connect(0, "client")
		cl.Write(0, servertest.Noise(r, 4096))
		c.Kill(0)
		if err := os.RemoveAll(datadir.JournalDir(data)); err != nil {
			t.Fatal(err)
		}
		if err := os.CopyFS(datadir.JournalDir(data), os.DirFS(filepath.Join(old, "journal"))); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		c.Await(0, "diverged", func(s VolumeStatus) bool { return s.State == StateDiverged && s.Reason != "" })
	})
}

// Writes that were answered after a loss was accepted never came to the image, where its
// checkpoint was above the journal's end: their numbers counted as applied.
func TestWritesAfterAnAcceptedLossReachAnImageAheadOfItsJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		r := servertest.Seeded(t)
		c.Start(0)
		c.keepRecords(0)
		cl := c.Connect(0, "client")
		for i := range int64(8) {
			p := servertest.Noise(r, 4096)
			cl.Write(i*4096, p)
			cl.WantRead(i*4096, p) // the image holds it
		}
		c.Kill(0) // a checkpoint could trim the records that are cut here
		o := c.Options(0)
		j, err := journal.Open(journal.Options{Dir: datadir.JournalDir(o.DataDir), Logger: o.Logger})
		if err != nil {
			t.Fatal(err)
		}
		logs, err := servertest.LogsByName(j)
		if err != nil {
			t.Fatal(err)
		}
		log := logs["vol0"]
		rec, err := log.Get(log.Last().Seq - 5)
		if err != nil {
			t.Fatal(err)
		}
		h, _, err := datadir.LoadHard(log)
		if err != nil {
			t.Fatal(err)
		}
		h.Checkpoint = log.Last().Seq
		after := rec.Pos()
		p, err := log.Write(journal.Batch{Cut: &journal.Cut{After: after}, Meta: datadir.MetaOps(&saved.Store{Hard: &h})})
		if err == nil {
			err = p.Wait()
		}
		if err = errors.Join(err, j.Close()); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		c.Await(0, "diverged", func(s VolumeStatus) bool { return s.State == StateDiverged })
		if _, err := c.Promote(0, replica.Promote{AcceptLoss: true}); err != nil {
			t.Fatal(err)
		}
		cl = c.Connect(0, "client")
		want := servertest.Noise(r, 4096)
		cl.Write(0, want)
		cl.WantRead(0, want)
		c.Kill(0)
		c.Start(0)
		c.AwaitHealthy(0)
		c.Connect(0, "client").WantRead(0, want)
	})
}

// Bug: a late mount left an image of zeroes under the mount point, and the server stayed distrusted after the
// disk returned. A missing image is not recreated; the operator requests that with an empty file.
func TestMissingImageIsWaitedForAndAnEmptyOneIsFilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		r := servertest.Seeded(t)
		c.Start(0, 1)
		cl := c.Connect(0, "client")
		cl.Write(0, servertest.Noise(r, 1<<20))
		c.AwaitHealthy(0, 1)
		c.Stop(1, false) // with a checkpoint: the records are not redone
		image := c.imagePath(1)
		if err := os.Rename(image, image+".away"); err != nil {
			t.Fatal(err)
		}
		c.Start(1)
		missing := func(s VolumeStatus) bool { return s.State == StateFailed && strings.Contains(s.Reason, "touch "+image) }
		c.Await(1, "its image missing", missing)
		if err := os.Rename(image+".away", image); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(1, 0)
		c.Stop(1, false)
		if err := os.Remove(image); err != nil {
			t.Fatal(err)
		}
		c.Start(1)
		c.Await(1, "its image missing", missing)
		if err := os.WriteFile(image, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		c.Await(1, "diverged", func(s VolumeStatus) bool { return s.State == StateDiverged })
		if err := c.Forget(0, "b", true); err != nil {
			t.Fatal(err)
		}
		c.AwaitHealthy(0, 1)
		c.EqualImages(0, 1)
	})
}

func TestServerWithANonEmptyImageIsNotBlank(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		dir := filepath.Join(c.Options(0).DataDir, "images")
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "vol0.img"), append([]byte("precious"), make([]byte, servertest.VolumeSize)...), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		c.Await(0, "diverged", func(s VolumeStatus) bool { return s.State == StateDiverged })
		if st := c.Status(0); st.Role == "master" {
			t.Error("a volume was created over foreign content")
		}
	})
}

// Bug: startup failed after recreating an empty image. The next start trusted that image, because its size
// and the last written zeroes matched.
func TestRecreatedImageStaysDistrustedAfterAFailedStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		r := servertest.Seeded(t)
		c.Start(0)
		cl := c.Connect(0, "client")
		cl.Write(servertest.VolumeSize/2, servertest.Noise(r, 4096))
		for i := range int64(2 * datadir.SamplesMax) {
			cl.Write(i*4096, make([]byte, 4096))
		}
		c.Stop(0, false)
		if err := os.WriteFile(c.imagePath(0), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		c.Change = func(o *Options) {
			o.OpenImage = func(i image.Options) (*image.Image, error) {
				img, err := image.Open(i)
				if err != nil {
					return nil, err
				}
				return nil, errors.Join(img.Close(), syscall.EIO)
			}
		}
		c.Start(0)
		c.Await(0, "failed", func(s VolumeStatus) bool { return s.State == StateFailed })
		c.Stop(0, false)
		c.Change = nil
		c.Start(0)
		st := c.Await(0, "not believed", func(s VolumeStatus) bool { return s.State == StateDiverged })
		if !strings.Contains(st.Reason, "was empty") {
			t.Errorf("reason is %q", st.Reason)
		}
	})
}

// counting is an image file that counts its fsyncs.
type counting struct {
	image.File
	syncs *atomic.Int32
}

func (f counting) Sync() error {
	f.syncs.Add(1)
	return f.File.Sync()
}

// A volume was created from an image as it is, of which a part may still have been in
// the page cache only: a power cut took it from this server and not from the others.
func TestKeptImageIsDurableBeforeTheVolumeExists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var syncs atomic.Int32
		c := newMemCluster(t, 1, nil)
		c.Change = func(o *Options) {
			o.OpenImage = func(i image.Options) (*image.Image, error) {
				i.OpenFile = func() (image.File, error) {
					f, err := os.OpenFile(i.Path, os.O_RDWR|os.O_CREATE, 0o600)
					return counting{f, &syncs}, err
				}
				return image.Open(i)
			}
		}
		dir := filepath.Dir(c.imagePath(0))
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(c.imagePath(0), []byte("precious"), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		if _, err := populate.Init(t.Context(), c.Servers[0], c.Vol(0), client.InitRequest{Content: client.InitKeep}); err != nil {
			t.Fatal(err)
		}
		if syncs.Load() == 0 {
			t.Error("the volume exists, and its image was not fsynced")
		}
	})
}

// Bug: init from the image itself zeroed it first.
func TestInitFromTheImageItselfIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		if err := os.MkdirAll(filepath.Dir(c.imagePath(0)), 0o755); err != nil {
			t.Fatal(err)
		}
		precious := append([]byte("precious"), make([]byte, servertest.VolumeSize-8)...)
		link := filepath.Join(t.TempDir(), "link")
		if err := errors.Join(os.WriteFile(c.imagePath(0), precious, 0o600), os.Symlink(c.imagePath(0), link)); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		for _, from := range []string{c.imagePath(0), link} {
			_, err := populate.Init(t.Context(), c.Servers[0], c.Vol(0), client.InitRequest{Content: client.InitCopy, From: from})
			if !errors.Is(err, replica.ErrRefused) {
				t.Errorf("from %s: %v, want it refused", from, err)
			}
		}
		if b, err := os.ReadFile(c.imagePath(0)); err != nil || !bytes.Equal(b, precious) {
			t.Errorf("the image was changed: %q, %v", b[:8], err)
		}
	})
}

// Each volume had two high-water marks, one under its name from before it existed, and the file
// has one slot: with more than 500 volumes some were left out.
func TestVolumeHasOneHighWaterMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 1, nil)
		c.Start(0)
		c.Connect(0, "client").Write(0, make([]byte, 4096))
		uuid := new(c.Vol(0).UUID())
		c.Kill(0)
		o := c.Options(0)
		named := datadir.NameID("vol0")
		for range 2 {
			d, err := datadir.Open(&datadir.Options{Dir: o.DataDir, Cluster: o.Cluster, Server: o.ID, Files: datadir.OSFiles{}, Logger: o.Logger})
			if err != nil {
				t.Fatal(err)
			}
			if got := d.HighWater.Get(*uuid); got.Durable.Seq == 0 {
				t.Errorf("the volume has no mark: %+v", got)
			}
			if got := d.HighWater.Get(named); got != (datadir.HighWaterMark{}) {
				t.Errorf("its name has a mark, too: %+v", got)
			}
			d.HighWater.Set(named, datadir.HighWaterMark{Durable: record.Pos{Seq: 1, Sum: 1}}, false) // as an older server did
			if err := errors.Join(d.HighWater.Write(), d.Close()); err != nil {
				t.Fatal(err)
			}
			c.Start(0)
			c.Kill(0)
		}
	})
}

// An init from a character device zeroed the image and reported success; one from a
// pipe waited for ever.
func TestInitFromANonDiskIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		if err := os.MkdirAll(filepath.Dir(c.imagePath(0)), 0o755); err != nil {
			t.Fatal(err)
		}
		precious := append([]byte("precious"), make([]byte, servertest.VolumeSize-8)...)
		pipe := filepath.Join(t.TempDir(), "pipe")
		if err := errors.Join(os.WriteFile(c.imagePath(0), precious, 0o600), syscall.Mkfifo(pipe, 0o600)); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		for _, from := range []string{"/dev/zero", t.TempDir(), pipe} {
			_, err := populate.Init(t.Context(), c.Servers[0], c.Vol(0), client.InitRequest{Content: client.InitCopy, From: from})
			if !errors.Is(err, replica.ErrRefused) {
				t.Errorf("from %s: %v, want it refused", from, err)
			}
		}
		if b, err := os.ReadFile(c.imagePath(0)); err != nil || !bytes.Equal(b, precious) {
			t.Errorf("the image was changed: %q, %v", b[:8], err)
		}
	})
}
