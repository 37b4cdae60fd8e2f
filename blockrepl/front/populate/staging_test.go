package populate_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/staging"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// stepper creates test.partial on server a, and returns a function that takes the least step in its draft of a snapshot.
func stepper(c *servertest.Cluster, snapshot string) (step func() (done int64)) {
	ctx, s := c.T.Context(), c.Servers[0]
	c.Must(c.Operator(0).Create(ctx, "test.partial", client.CreateRequest{SizeBytes: s.Volume("src").State().Size, Servers: []string{"a"}}))
	b, _, err := s.Volume("src").PointInTime().FindMoment(ctx, snapshot)
	c.Must(nil, err)
	o := staging.Spec{Key: s.Volume("test.partial").UUID(), Volume: record.VolumeID{1}, Name: "test", Source: s.Volume("src").UUID()}
	last := int64(0)
	return func() int64 {
		done, err := s.Storage().AdvanceStagingImage(ctx, o, record.Seq(b.Seq), 0)
		if err != nil || done <= last {
			c.T.Fatalf("a step leads from byte %d to %d: %v", last, done, err)
		}
		last = done
		return done
	}
}

func stagingFiles(c *servertest.Cluster) []string {
	files, _ := filepath.Glob(filepath.Join(c.Options(0).DataDir, "images", "*.draft"))
	return files
}

func wantStagingImage(c *servertest.Cluster, want []byte) {
	c.T.Helper()
	files := stagingFiles(c)
	if len(files) != 1 {
		c.T.Fatalf("the drafts are %v", files)
	}
	if got, err := os.ReadFile(files[0]); err != nil || !bytes.Equal(got, want) {
		c.T.Errorf("the draft has other content: %v", err)
	}
}

func TestStagingImageOfADiscardedSourceAdvancesInSteps(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
		cl, size := c.ConnectTo(0, "src"), int64(len(want))
		want = servertest.Noise(servertest.Seeded(t), len(want))
		cl.Write(0, want)
		c.Must(c.Operator(0).Snapshot(t.Context(), "src", client.SnapshotRequest{Name: "full"}))
		c.Must(nil, cl.Change(volume.OpTrim, 0, nil, size))
		cl.Read(0, 512) // waits until the trim is applied
		step := stepper(c, "full")
		for done := int64(0); done < size; {
			next := step()
			if next > done+1<<20 {
				t.Fatalf("one step leads from byte %d to %d", done, next)
			}
			done = next
		}
		wantStagingImage(c, want)
	})
}

func TestStagingImageIsExactIfItsSourceChangesBetweenSteps(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
		step, r, size := stepper(c, "gold"), servertest.Seeded(t), int64(len(want))
		c.Must(c.Operator(0).Resize(t.Context(), "src", client.ResizeRequest{SizeBytes: 4 << 20}))
		cl := c.ConnectTo(0, "src")
		for step() < size {
			cl.Write(512*r.Int64N(size/512), servertest.Noise(r, 512*(1+r.IntN(200))))
			c.Must(nil, cl.Change(volume.OpTrim, 512*r.Int64N(size/512), nil, 512*(1+r.Int64N(1000))))
		}
		wantStagingImage(c, want)
	})
}

func TestStagingImageContinuesIfItsPartialVolumeIsRenamed(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, _ []byte) {
		step := stepper(c, "gold")
		c.Must(c.Operator(0).Rename(t.Context(), "test.partial", client.RenameRequest{To: "moved"}))
		step()
		time.Sleep(2 * time.Second)
		if len(stagingFiles(c)) == 0 {
			t.Fatal("the draft is deleted between two steps")
		}
		step()
		time.Sleep(10 * time.Second)
		if files := stagingFiles(c); len(files) > 0 {
			t.Errorf("nobody continues %v, yet it stays", files)
		}
	})
}

func TestInitSparesACloneWhateverItHolds(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
		c.Must(c.Operator(0).Create(t.Context(), "empty", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}}))
		c.Must(c.Operator(0).Snapshot(t.Context(), "empty", client.SnapshotRequest{Name: "gold"}))
		c.Must(c.Operator(0).Clone(t.Context(), "empty", client.CloneRequest{At: "gold", To: "test"}, nil))
		file := filepath.Join(t.TempDir(), "disk")
		c.Must(nil, os.WriteFile(file, want[:4096], 0o600))
		_, err := c.Operator(0).Init(t.Context(), "test", client.InitRequest{Content: client.InitCopy, From: file})
		wantRefusal(c, err, "and holds a clone")
	})
}

func TestServerThatDiesDuringACloneKeepsNoPartialVolume(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
		c.Before("create-clone", func() { c.Kill(2) })
		cloneGold(c, t.Context(), client.CloneRequest{To: "test", Servers: []string{"a", "b", "c"}})
		c.Start(2)
		wantClone(c, "test", want, 0, 1, 2)
	})
}
