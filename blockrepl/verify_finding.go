package blockrepl

import (
	"errors"
	"log/slog"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/resync"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: what verify found in this server's image (resync.Findings), and the journal's metadata.
// Does: keeps the one in the other. Goes to: the status, also after a restart; and to all that would rather have the
// content of another server: takeover, clones, bookmarks, the archive.

// finding is what verify found.
type finding struct{ resync.Findings }

// load reads what the last run knew. It is for people only: a damaged one is told, also
// by the next start, until a verify or a resync has seen the whole image.
func (f *finding) load(l *journal.Log, logr *slog.Logger) error {
	var kept client.VerifyFinding
	ok, err := datadir.LoadFinding(l, &kept)
	switch {
	case errors.Is(err, datadir.ErrState):
		f.Restore(nil, true)
		logr.Warn("what verify found in this server's image is not known any more; run `blockrepl verify` again", "err", err)
		return nil
	case ok && err == nil:
		f.Restore(&kept, false)
	}
	return err
}

// keepFinding writes it to the journal. What the journal does not take is known until the next start.
func (v *Volume) keepFinding(x *client.VerifyFinding) (wait func()) {
	v.in.post(replica.Compared{Differs: x != nil})
	p, err := v.log.Load().Write(journal.Batch{Meta: []journal.MetaOp{datadir.FindingOp(x)}, Urgent: true})
	return func() {
		if err == nil {
			err = p.Wait()
		}
		if err != nil {
			v.logr.Warn("what verify found is not kept over a restart", "err", err)
		}
	}
}

// findingOf is what a verify leaves to be known; nil: nothing.
func (v *Volume) findingOf(r *client.VerifyReport) *client.VerifyFinding {
	if r.DifferentBytes == 0 || r.Repaired {
		return nil
	}
	return &client.VerifyFinding{Source: r.Source, Number: uint64(v.app.Applied()), Time: v.s.opt.Wall().UTC(),
		DifferentBytes: r.DifferentBytes, Different: r.Different}
}
