package nfs

import "time"

// An outage is a time in which the gateway keeps the export but lets no client in, because it cannot confirm that it holds
// the volume. The clients cannot renew their leases then. No grace period follows, so nfsd would give a client's lock to
// whoever asks first afterwards (expiry.go).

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

func (o *outages) answers(now time.Time) bool { return !now.After(o.leaseEnd) }

func (o *outages) lasts(now time.Time) bool { return !o.leaseEnd.IsZero() && !o.answers(now) }

// isRecent reports whether the clients have had less than their whole lease to return since an outage.
func (o *outages) isRecent(now time.Time, clientLease time.Duration) bool {
	return o.lasts(now) || now.Sub(o.lastEnded) < clientLease
}
