package team_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// inArchivedSite runs body once ci-db and shop-db are backed up, and ci has then written beyond its bound of 4 MiB.
func inArchivedSite(t *testing.T, servers int, o uploader.Options, body func(context.Context, *site)) {
	seed := seeds.Next(t)
	o.Store = storetest.NewMemoryStore()
	servertest.InBubble(t, servers, func(so *server.Options) { so.Archive = &o }, func(t *testing.T, c *servertest.Cluster) {
		ctx, s := t.Context(), &site{Cluster: c, rng: rand.New(rand.NewPCG(seed, seed))}
		all := []int{0, 1, 2}[:servers]
		c.Start(all...)
		c.AwaitHealthy(all...)
		for name, bound := range map[string]int64{"ci": 4 * mib, "shop": 64 * mib} {
			c.Must(s.anyServer().CreateProject(ctx, name, client.ProjectRequest{Patterns: []string{name + "-*"}, ArchivedBytes: &bound}))
			s.create(ctx, name+"-db")
		}
		s.wantBackups(true)
		for range 4 {
			s.mustFill("ci-db")
		}
		time.Sleep(countedWithin)
		s.mustFill("ci-db")
		s.mustFill("shop-db")
		s.wantBackups(false)
		body(ctx, s)
	})
}

const countedWithin = 150 * time.Second

// wantBackups checks that the backup of shop-db is complete, and that of ci-db either complete or visibly paused.
func (s *site) wantBackups(ofCI bool) {
	s.T.Helper()
	time.Sleep(2 * time.Minute)
	for name, want := range map[string]bool{"ci": ofCI, "shop": true} {
		b, err := s.anyServer().CurrentBackup(s.T.Context(), name+"-db")
		s.Must(b, err)
		p := s.project(name)
		if b.Verdict.Complete != want || strings.Contains(b.Verdict.Obstacle, "paused") == want || strings.Contains(concern.OfProject(&p).Reason(), "paused") == want {
			s.T.Fatalf("%s takes %+v, and has the verdict %+v; want complete: %v", name, p.Archived, b.Verdict, want)
		}
	}
}

func (s *site) project(name string) client.Project {
	p, err := s.anyServer().GetProject(s.T.Context(), name)
	s.Must(p, err)
	return p
}

func TestArchiveBoundPausesOnlyItsProject(t *testing.T) {
	inArchivedSite(t, 3, uploader.Options{}, func(ctx context.Context, s *site) {
		id := s.Servers[0].Volume("ci-db").UUID()
		before := s.Servers[0].Directory().Metadata().ArchiveUseOf(id)
		time.Sleep(countedWithin)
		if after := s.Servers[0].Directory().Metadata().ArchiveUseOf(id); after != before || after.Bytes < 5*mib || after.Bytes > 7*mib {
			s.T.Errorf("unchanged backups are counted as %+v, and then as %+v", before, after)
		}
		s.WantCause(client.CauseInvalid)(s.anyServer().SetProject(ctx, "ci", client.ProjectRequest{ArchivedBytes: new(int64(-1))}))
		s.Must(s.anyServer().SetProject(ctx, "ci", client.ProjectRequest{ArchivedBytes: new(int64), DryRun: true}))
		s.wantBackups(false)
		s.Must(s.anyServer().SetProject(ctx, "ci", client.ProjectRequest{ArchivedBytes: new(int64)}))
		s.wantBackups(true)
	})
}

func TestArchiveBoundCoversRemovedVolumes(t *testing.T) {
	inArchivedSite(t, 1, uploader.Options{}, func(ctx context.Context, s *site) {
		id := s.Servers[0].Volume("ci-db").UUID()
		s.Must(s.anyServer().Remove(ctx, "ci-db", client.RemoveRequest{}))
		s.create(ctx, "ci-db")
		s.wantBackups(false)
		if got := s.project("ci").Archived; got.RemovedBytes != got.Bytes {
			s.T.Errorf("got %+v, want only a removed volume's backups", got)
		}
		s.Must(s.anyServer().RemoveBackup(ctx, client.RemoveBackupRequest{Volume: id.String()}))
		time.Sleep(countedWithin)
		s.wantBackups(true)
	})
}

func TestArchiveBoundIsRegainedByPruning(t *testing.T) {
	o := uploader.Options{Bases: 6 * time.Minute, Keep: retention.Keep{Age: 8 * time.Minute}}
	inArchivedSite(t, 1, o, func(_ context.Context, s *site) {
		time.Sleep(2 * o.Keep.Age)
		s.wantBackups(true)
	})
}

func TestArchiveBoundAllowsEveryBaseThatPruningNeeds(t *testing.T) {
	o := uploader.Options{Bases: 6 * time.Minute, Keep: retention.Keep{Age: 8 * time.Minute, Count: 2}}
	inArchivedSite(t, 1, o, func(_ context.Context, s *site) {
		time.Sleep(3 * time.Minute) // the archive now ends with the second base
		s.mustFill("ci-db")
		time.Sleep(2 * o.Keep.Age)
		if got := s.project("ci").Archived; got.Bytes > 5*mib {
			s.T.Errorf("got %+v, so the first base's records have not expired", got)
		}
	})
}

func TestArchiveBoundAllowsRepairs(t *testing.T) {
	for _, lost := range []string{objstore.ChunksDir, objstore.BasesDir} {
		t.Run(lost, func(t *testing.T) { checkRepairWhilePaused(t, lost) })
	}
}

// checkRepairWhilePaused empties one directory of a paused volume's backups.
func checkRepairWhilePaused(t *testing.T, lost string) {
	o := uploader.Options{Bases: 6 * time.Minute}
	inArchivedSite(t, 1, o, func(ctx context.Context, s *site) {
		a := &archive.Archive{Store: s.Servers[0].Uploader().Options().Store, Volume: s.Servers[0].Volume("ci-db").UUID()}
		dir := a.Dir(lost)
		objects, err := objstore.ListObjects(ctx, a.Store, dir)
		s.Must(objects, err)
		for _, object := range objects {
			s.Must(object, a.Store.Delete(ctx, objstore.Join(dir, object.Name)))
		}
		time.Sleep(o.Bases)
		if objects, err := objstore.ListObjects(ctx, a.Store, dir); len(objects) == 0 {
			s.T.Errorf("the damaged base has no successor: %v", err)
		}
		s.mustFill("ci-db")
		s.wantBackups(false)
	})
}

func TestArchiveBoundHidesNoBreakFromRestores(t *testing.T) {
	inArchivedSite(t, 3, uploader.Options{}, func(ctx context.Context, s *site) {
		v := s.Servers[0].Volume("ci-db")
		a := &archive.Archive{Store: s.Servers[0].Uploader().Options().Store, Volume: v.UUID()}
		s.Must(nil, v.DeclareBreak(ctx, "a block was outvoted"))
		time.Sleep(countedWithin)
		h, err := a.Manifest(ctx)
		s.Must(h, err)
		bases, err := a.Bases(ctx)
		s.Must(bases, err)
		if h.Break != v.LastBreak() || !slices.ContainsFunc(bases, func(b archive.BaseName) bool { return b.From.Seq >= h.Break }) {
			s.T.Errorf("the archive has the break %d and the bases %v, want a base after the break %d", h.Break, bases, v.LastBreak())
		}
		s.mustFill("ci-db")
		s.wantBackups(false)
	})
}
