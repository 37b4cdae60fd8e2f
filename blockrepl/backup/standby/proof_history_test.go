package standby_test

import (
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// withForgottenWrites runs f when the archive and the standby have 20 records that the volume db lacks, and that erase
// its stamp 1. No uploader notices them, because it trusts the manifest of a store without versions. base is a base of
// the forgotten state, and is not stored yet.
func withForgottenWrites(t *testing.T, servers int, f func(w *provenWorld, base *archive.Base)) {
	w := new(provenWorld)
	w.tune = func(_ *site, o *server.Options) { o.Archive.Bases = time.Minute }
	const unversioned = 2
	w.begin(t, unversioned, servers, func(*world) {
		a, b, ctx := w.a, w.b, w.t.Context()
		a.create(disk, 8<<20)
		a.put(disk, 1, 0)
		a.put(disk, 2, 1)
		base, v := w.awaitLastBase(), a.volume(disk)
		var recs []*record.Record
		for range 20 {
			r := record.NewZero(0, slotBytes)
			r.Volume, r.Origin = v.UUID(), a.Servers[0].ID()
			r.Seal(v.State().Epoch, base.At, time.Now().UnixNano())
			recs = append(recs, r)
			base.BaseName = archive.BaseName{From: r.Pos(), At: r.Pos(), Time: r.Time}
		}
		a.must(w.archive().PutRecords(ctx, v.Journal().Last(), recs))
		b.follow(client.FollowRequest{})
		w.await("the forgotten writes at the standby", func() bool { return b.proof() != nil && b.proof().Number == uint64(base.At.Seq) })
		b.want(disk, "", row(0, 2))
		f(w, base)
	})
}

func TestProofFindsAStandbyOnALongerForgottenHistory(t *testing.T) {
	withForgottenWrites(t, 1, func(w *provenWorld, base *archive.Base) {
		w.a.put(disk, 3, 2)
		w.await("the standby's return", func() bool { return w.b.volume(disk).Standby().Has.Seq < base.At.Seq })
		w.b.awaitSameRecord(w.a, disk)
		w.wantEverywhere(1, 2, 3)
	})
}

func TestProofFindsAnArchiveThatEndsInALongerForgottenHistory(t *testing.T) {
	withForgottenWrites(t, 2, func(w *provenWorld, base *archive.Base) {
		a, ctx := w.a, w.t.Context()
		copied, err := w.archive().CopyChunks(ctx, flatOf(0, 2), archive.CopyOptions{})
		a.must(copied, err)
		base.Layers = copied.Layers
		a.must(nil, w.archive().PutBase(ctx, base))
		a.put(disk, 3, 2)
		w.await("the failure of the proof", func() bool { return strings.Contains(a.proof().Failure, "2 branches") })
		if a.vouches() {
			w.t.Error("`backup wait` succeeds")
		}
		plan, err := restore.PlanNewest(ctx, w.archive())
		w.wantRestored(plan, err, 0, 2) // nothing is given up at once
		w.await("the mended backup", a.vouches)
		w.await("the standby's return", func() bool { return w.b.volume(disk).Standby().Has.Seq < base.At.Seq })
		w.b.awaitSameRecord(a, disk)
		w.wantEverywhere(1, 2, 3)
	})
}
