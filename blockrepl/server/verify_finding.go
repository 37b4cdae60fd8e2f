package server

import (
	"errors"
	"log/slog"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: differences that verify found in the local image. Does: persists them in the journal's
// metadata. Goes to: the status, and takeover, clones, bookmarks and the archive, which then prefer another
// server.

// finding is the result of the last verification.
type finding struct{ resync.Findings }

// load restores the saved finding. A damaged one is not fatal: every start logs it until a verify or resync
// has covered the whole image.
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

// keepFinding saves a finding. If that fails, it is remembered only until the next restart.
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

// findingOf returns the unrepaired differences of a report, or nil.
func (v *Volume) findingOf(r *client.VerifyReport) *client.VerifyFinding {
	if r.DifferentBytes == 0 || r.Repaired {
		return nil
	}
	return &client.VerifyFinding{Source: r.Source, Number: uint64(v.applier.Applied()), Time: v.s.opt.Wall().UTC(),
		DifferentBytes: r.DifferentBytes, Different: r.Different}
}
