package nfs

import (
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
)

// An outage is a time in which the gateway keeps the export but lets no client in, because it cannot confirm that it holds
// the volume. The clients cannot renew their leases then. No grace period follows, so nfsd would give a client's lock to
// whoever asks first afterwards. The export fails instead, because the takeover that follows lets every client reclaim.

var errExpiredByOutage = errors.New("a client could not renew its locks while the gateway was silent, and can keep them only by a takeover")

var _ export.LeaseWatcher = (*server)(nil)

// outages follows the gateway's own lease.
type outages struct {
	leaseEnd  time.Time // zero before the first lease
	lastEnded time.Time // zero before the first outage
}

func (o *outages) renew(now time.Time, lease time.Duration) {
	if o.lasts(now) {
		o.lastEnded = now
	}
	o.leaseEnd = now.Add(lease)
}

func (o *outages) lasts(now time.Time) bool { return !o.leaseEnd.IsZero() && now.After(o.leaseEnd) }

// isRecent reports whether the clients have had less than their whole lease to return since an outage.
func (o *outages) isRecent(now time.Time) bool {
	return o.lasts(now) || now.Sub(o.lastEnded) < leaseTime
}

// Renewed implements export.LeaseWatcher.
func (s *server) Renewed(lease time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outages.renew(time.Now(), lease)
}

// checkExpiry returns an error if a client that nfsd is removing may lose something through an outage.
func (s *server) checkExpiry(name []byte) error {
	s.mu.Lock()
	recent := s.outages.isRecent(time.Now())
	s.mu.Unlock()
	if !recent || namesWithoutState(s.dir)[string(name)] {
		return nil
	}
	// nfsd has ended the client's session already. If the client learned that, it would give up its locks.
	return errors.Join(errExpiredByOutage, s.access.holdRequests())
}
