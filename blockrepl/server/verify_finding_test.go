package server

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/archiver"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive/archivetest"
)

// rotten starts two servers of which the second's image has a bad block that verify
// has found.
func rotten(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, 2, patient)
	c.start(0, 1)
	c.connect(0, "client").write(0, noise(seeded(t), 1<<20))
	c.awaitHealthy(0, 1)
	c.equalImages(0, 1)
	rot(t, c, 1, 5<<20+77)
	if rep := c.verify(1, false); rep.DifferentBytes != resync.Block {
		t.Fatalf("one rotten block: %+v", rep)
	}
	return c
}

// wantFinding waits until server i reports the finding of verify.
func (c *cluster) wantFinding(i int, next string) {
	c.t.Helper()
	st := c.await(i, "degraded by what verify found", func(s VolumeStatus) bool {
		return s.State == StateDegraded && strings.Contains(s.Reason, "verify found 1 differing extents at number")
	})
	if !strings.Contains(st.Next, next) || st.Verify == nil || st.Verify.DifferentBytes != resync.Block || st.Verify.Source != "a" {
		c.t.Errorf("next %q, want %q; verify %+v", st.Next, next, st.Verify)
	}
	rec := httptest.NewRecorder()
	apiOf(c.servers[i]).ServeHTTP(rec, httptest.NewRequestWithContext(c.t.Context(), "GET", "/metrics", nil))
	for _, want := range []string{
		`blockrepl_volume_state{cluster="lab",state="degraded",volume="vol0"} 1`,
		fmt.Sprintf(`blockrepl_volume_verify_different_bytes{cluster="lab",volume="vol0"} %d`, resync.Block),
	} {
		if !strings.Contains(rec.Body.String(), want) {
			c.t.Errorf("metrics lack %s", want)
		}
	}
}

// wantNoFinding waits until server i is healthy, also after a restart.
func (c *cluster) wantNoFinding(i int) {
	c.t.Helper()
	for range 2 {
		c.awaitHealthy(i)
		if st := c.status(i); st.Verify != nil {
			c.t.Errorf("still found: %+v", st.Verify)
		}
		c.stop(i, false)
		c.start(i)
	}
}

// A slave whose image verify had found to differ called itself healthy.
func TestVerifyFindingsAreReportedUntilRepaired(t *testing.T) {
	c := rotten(t)
	const next = "if those of b are damaged, blockrepl verify vol0 --repair --from a"
	c.wantFinding(1, next)
	if x := c.status(0).Verify; !x.Suspect() || x.Source != "b" {
		t.Errorf("either side of a tie may be damaged, but a has the finding %+v", x)
	}
	c.kill(1)
	c.start(1)
	c.wantFinding(1, next)
	if rep := c.verify(1, false); rep.DifferentBytes != resync.Block {
		t.Errorf("verify again: %+v", rep)
	}
	c.wantFinding(1, next)
	if rep := c.verify(1, true); !rep.Repaired {
		t.Errorf("repair: %+v", rep)
	}
	c.awaitHealthy(0)
	c.wantNoFinding(1)
}

// Promote called a slave with a rotten image one with which nothing is lost.
func TestPromoteRefusesASuspectImageWithoutAFlag(t *testing.T) {
	c := rotten(t)
	for _, dry := range []bool{true, false} {
		rep, _ := c.promote(1, replica.Promote{DryRun: dry})
		if rep.Allowed || rep.Needs != "--accept-damage" || !strings.Contains(rep.Reason, "verify found 1 differing extents") || c.status(1).Role != "slave" {
			t.Errorf("dry run %v: %+v; want a refusal", dry, rep)
		}
	}
	if rep, err := c.promote(0, replica.Promote{DryRun: true}); err != nil || !rep.Already {
		t.Errorf("the other one: %+v, %v", rep, err)
	}
	const want = "in the image of this server verify found 1 differing extents at number"
	rep, err := command[client.PromoteReport](t.Context(), c.vol(1), "promote", `{"accept_damage":true}`)
	if err != nil || !rep.Allowed || !strings.HasPrefix(rep.Warning, want) {
		t.Errorf("with the flag: %+v, %v; want the warning %q", rep, err, want)
	}
	c.await(1, "master", func(s VolumeStatus) bool { return s.Role == "master" })
	c.wantFinding(1, "--repair --from a")
}

// The image may have become equal in another way, as by a write over the bad block.
func TestCleanVerifyClearsEarlierFindings(t *testing.T) {
	c := rotten(t)
	c.wantFinding(1, "--repair")
	rot(t, c, 1, 5<<20+77) // flips it back
	if rep := c.verify(1, false); rep.DifferentBytes != 0 {
		t.Errorf("equal images: %+v", rep)
	}
	c.wantNoFinding(1)
}

func TestResyncClearsVerifyFindings(t *testing.T) {
	c := rotten(t)
	c.stop(1, false)
	c.start(1)
	c.wantFinding(1, "--repair")
	rot(t, c, 1, 0) // a block that is looked at when it starts
	c.kill(1)
	c.start(1)
	c.await(1, "diverged", func(s VolumeStatus) bool { return s.State == StateDiverged })
	if err := c.forget(0, "b", true); err != nil {
		t.Fatal(err)
	}
	c.awaitHealthy(0, 1)
	c.wantNoFinding(1)
	c.equalImages(0, 1)
}

// Bug: a flipped bit in the finding of verify, which is for status only, kept the server
// out of the volume.
func TestDamagedFindingIsReportedAndHarmless(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 2, nil)
		warned := make(chan struct{}, 10)
		c.change = func(o *Options) {
			o.Logger = slog.New(slog.NewTextHandler(lineWriter(func(line []byte) {
				if bytes.Contains(line, []byte("run `blockrepl verify` again")) {
					warned <- struct{}{}
				}
			}), nil))
		}
		c.start(0, 1)
		c.connect(0, "client").write(0, noise(seeded(t), 1<<20))
		c.awaitHealthy(0, 1)
		c.equalImages(0, 1)
		rot(t, c, 1, 5<<20+77)
		if rep := c.verify(1, false); rep.DifferentBytes != resync.Block {
			t.Fatalf("one rotten block: %+v", rep)
		}
		uuid := *c.vol(1).published.uuid.Load()
		c.stop(1, false)
		c.spoilMeta(1, append(append([]byte{'m'}, uuid[:]...), "verify"...))
		wantWarnings := func(want int) {
			t.Helper()
			c.start(1)
			c.awaitHealthy(1)
			if got := len(warned); got != want {
				t.Errorf("%d warnings in a start, want %d", got, want)
			}
			for len(warned) > 0 {
				<-warned
			}
		}
		wantWarnings(1)
		v := c.vol(1)
		v.finding.Begin()(nil, errors.New("interrupted"))
		c.stop(1, false)
		wantWarnings(1)        // nobody looked at the whole image since
		rot(t, c, 1, 5<<20+77) // flips it back
		if rep := c.verify(1, false); rep.DifferentBytes != 0 {
			t.Fatalf("equal images: %+v", rep)
		}
		c.stop(1, false)
		wantWarnings(0)
	})
}

// A verify has found that b's image differs: c goes before it, wherever one server is enough.
func TestIntactImageIsPreferredToADifferingOne(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	inBubble(t, 3, func(o *Options) { o.Archive = &archiver.Options{Store: store} }, func(t *testing.T, c *cluster) {
		c.volume.OnDegraded = roster.Majority
		c.start(0, 1, 2)
		c.awaitHealthy(0, 1, 2)
		c.vol(1).finding.Begin()(&client.VerifyFinding{Source: "a", DifferentBytes: 512}, nil)
		c.connect(0, "db1").write(0, []byte("1"))
		c.bookmark(0, "monday")
		for i := range 3 {
			list, _ := c.vol(i).timeline.AllBookmarks(t.Context())
			if b, err := list.Find("monday", time.Now()); err != nil || !slices.Equal(b.Servers, []string{"a", "c"}) {
				t.Errorf("server %d: %+v, %v", i, b, err)
			}
		}
		if st := c.awaitArchive(2); !st.Sends {
			t.Errorf("c does not send: %+v", st)
		}
		c.kill(0)
		c.await(2, "master", func(st VolumeStatus) bool { return st.Role == "master" })
	})
}
