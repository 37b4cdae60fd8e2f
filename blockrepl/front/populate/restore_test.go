package populate_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// The volume grew after the newest base: the size that a restore needs is named before anything is read.
func TestRestoreIntoASmallVolumeNamesTheSizeAtOnce(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	with := func(o *server.Options) {
		o.Archive = &uploader.Options{Store: store, Every: 2 * time.Second, Bases: time.Hour}
	}
	servertest.InBubble(t, 1, with, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = 4 << 20
		c.Start(0)
		c.Connect(0, "db1").Write(0, []byte("1"))
		c.AwaitArchive(0)
		if _, err := resize(c, 0, 8<<20, false); err != nil {
			t.Fatal(err)
		}
		if st := c.AwaitArchive(0); st.Bases != 1 {
			t.Fatalf("%+v, want one base, from before", st)
		}
	})
	servertest.InBubble(t, 1, func(o *server.Options) { o.Rand = rand.Uint64 }, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = 4 << 20
		c.Start(0)
		c.AwaitHealthy(0)
		for _, dry := range []bool{true, false} {
			_, err := populate.New(servertest.ServerOf(c.Vol(0))).FromArchive(t.Context(), c.Vol(0), client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: store.String()}, DryRun: dry})
			if err == nil || !strings.Contains(err.Error(), "blockrepl volume resize vol0 8388608") {
				t.Errorf("restore, dry %v: %v; want the size that it needs", dry, err)
			}
		}
	})
}

func TestRefusalOfAVolumeInUseAdvisesAWholeRollbackCommand(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.Connect(0, "db1").Write(0, []byte("1"))
		_, err := populate.New(servertest.ServerOf(c.Vol(0))).FromArchive(t.Context(), c.Vol(0), client.FromArchiveRequest{})
		if err == nil || !strings.Contains(err.Error(), "blockrepl snapshot rollback vol0@") {
			t.Errorf("got %v", err)
		}
	})
}

// Bug: the code was "refused", although all content had been written.
func TestRestoreWhoseLastStepIsRefusedIsIncomplete(t *testing.T) {
	withArchive(t, func(t *testing.T, c *servertest.Cluster, _ *archivetest.Bucket) {
		c.Must(c.Operator(0).Create(t.Context(), "new.partial", client.CreateRequest{SizeBytes: c.Volume.Size, Servers: []string{"a", "b"}}))
		c.Before("create-clone", func() {}, "create-clone") // the servers refuse this step
		_, err := c.Operator(0).FromArchive(t.Context(), "new.partial", client.FromArchiveRequest{Volume: "vol0", As: &client.FinalVolume{Name: "new"}})
		wantCode(t, err, client.CodeIncomplete, "the last step has failed")
	})
}
