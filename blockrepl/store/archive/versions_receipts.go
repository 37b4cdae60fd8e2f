package archive

import (
	"context"
	"slices"
	"time"
)

// Comes from: a listing of versions for --as-of at Ceph. Does: dates versions by their receipts (s3_receipts.go). Goes
// to: versions_redated.go, which judges the versions that remain.

// receiptKey is an object's name in its directory, and the tag of a receipt for that object.
type receiptKey struct{ name, tag string }

// receipts holds the store's time of the last receipt for each content, up to the time of --as-of.
type receipts map[receiptKey]time.Time

// of returns the time of the receipt for v, or zero.
func (r receipts) of(v Version) time.Time { return r[receiptKey{v.Name, tagAtCeph([]byte(v.tag))}] }

// listReceipts lists the receipts of the objects with this prefix. Keys that may not list receipts find none.
func (p *pastStore) listReceipts(ctx context.Context, dir, prefix string) (receipts, error) {
	r := receipts{}
	err := p.versioned.ListVersions(ctx, join(receiptsDir, dir), prefix, func(v Version) error {
		if key := (receiptKey{v.Name, v.tag}); !v.Time.After(p.at) && v.Time.After(r[key]) {
			r[key] = v.Time
		}
		return nil
	})
	if IsRefusal(err) {
		return nil, nil
	}
	return r, err
}

// settle puts into found those versions of later that their receipts prove to be newer than what found has. It returns
// the versions of later about which the receipts say nothing certain. later is in Ceph's order, newest first.
func (r receipts) settle(found map[string]Version, later []Version) (open []Version) {
	isCopy := func(v Version) bool { return v.tag != "" && v.tag == found[v.Name].tag }
	proven := map[string]bool{}
	for _, v := range slices.Backward(later) {
		// A receipt from before the found version does not count, because a thief can upload an outdated content again.
		if at := r.of(v); !at.IsZero() && !at.Before(found[v.Name].Time) && !isCopy(v) {
			v.Time = at
			found[v.Name] = v
			proven[v.Name] = true
		}
	}
	return slices.DeleteFunc(later, func(v Version) bool { return isCopy(v) || proven[v.Name] && !r.of(v).IsZero() })
}
