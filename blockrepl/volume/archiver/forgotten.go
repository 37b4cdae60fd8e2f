package archiver

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: `backup wait`, at the master. Does: reads where the archive ends, because a machine that was put back in
// time with its memory has no other sign of that. Goes to: the status.

// CheckedStatus is Status, but vouches for nothing if the store ends with records that this server does not have. If the
// store does not answer before ctx ends, the server's memory counts.
func (s *Switch) CheckedStatus(ctx context.Context) *client.ArchiveStatus {
	a, st := s.now.Load(), s.Status()
	if a == nil || st == nil || st.Unused || !st.Has(0) {
		return st
	}
	stored := a.archive()
	stored.Gate = nil // a command waits for the answer
	if foreign, err := stored.EndsOutside(ctx, records{a}); err == nil && foreign {
		a.auditWanted.Store(true) // so that the next round reads the archive too
		st.Number = 0
		st.Failure = "the archive ends with writes that the volume does not have; if the cluster was put back in time, restart its servers"
	}
	return st
}

// Disagrees reports whether this server archives the volume, and has not found its own history at the archive's end.
func (s *Switch) Disagrees() bool {
	a := s.now.Load()
	return a != nil && a.keepsRecords.Load() && !a.up.Agrees()
}
