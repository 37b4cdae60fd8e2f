package server

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/archiver"
)

// The volume grew behind the newest base: the size that a restore needs is named before anything is read.
func TestRestoreIntoASmallVolumeNamesTheSizeAtOnce(t *testing.T) {
	store := newRemoteStore(t)
	with := func(o *Options) {
		o.Archive = &archiver.Options{Store: store, Every: 2 * time.Second, Bases: time.Hour}
	}
	inBubble(t, 1, with, func(t *testing.T, c *cluster) {
		c.volume.Size = 4 << 20
		c.start(0)
		c.connect(0, "db1").write(0, []byte("1"))
		c.awaitArchive(0)
		if _, err := c.resize(0, 8<<20, false); err != nil {
			t.Fatal(err)
		}
		if st := c.awaitArchive(0); st.Bases != 1 {
			t.Fatalf("%+v, want one base, from before", st)
		}
	})
	inBubble(t, 1, func(o *Options) { o.Rand = rand.Uint64 }, func(t *testing.T, c *cluster) {
		c.volume.Size = 4 << 20
		c.start(0)
		c.awaitHealthy(0)
		for _, dry := range []bool{true, false} {
			_, err := NewRefill(c.vol(0).s).FromArchive(t.Context(), c.vol(0), client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: store.String()}, DryRun: dry})
			if err == nil || !strings.Contains(err.Error(), "blockrepl resize vol0 8388608") {
				t.Errorf("restore, dry %v: %v; want the size that it needs", dry, err)
			}
		}
	})
}
