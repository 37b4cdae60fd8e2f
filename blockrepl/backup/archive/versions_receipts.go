package archive

import (
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: a listing of versions for --as-of at Ceph. Does: dates versions by their receipts (objstore/s3_receipts.go). Goes
// to: versions_redated.go, which judges the versions that remain.

// taggedName is an object's name in its directory, and the tag of a version or of a receipt.
type taggedName struct{ name, tag string }

// receipts holds the store's time of one receipt for each content.
type receipts map[taggedName]time.Time

// of returns the time of the receipt for v, or zero.
func (r receipts) of(v objstore.Version) time.Time {
	return r[taggedName{v.Name, objstore.TagAtCeph([]byte(v.Tag))}]
}

// listReceipts lists the receipts of the objects with this prefix. For each content, r has the last receipt up to the time
// of --as-of, and oldest has the first receipt of any time. Keys that may not list receipts find none.
func (p *pastStore) listReceipts(ctx context.Context, dir, prefix string) (r, oldest receipts, err error) {
	r, oldest = receipts{}, receipts{}
	err = p.versioned.ListVersions(ctx, objstore.Join(objstore.ReceiptsDir, dir), prefix, func(v objstore.Version) error {
		key := taggedName{v.Name, v.Tag}
		if known, ok := oldest[key]; !ok || v.Time.Before(known) {
			oldest[key] = v.Time
		}
		if !v.Time.After(p.at) && v.Time.After(r[key]) {
			r[key] = v.Time
		}
		return nil
	})
	if objstore.IsRefusal(err) {
		return nil, nil, nil
	}
	return r, oldest, err
}

// OverlapMax is how long after a receipt another upload or an extension may still get ahead of the receipt's own upload.
const OverlapMax = time.Minute

// earliestReceipt returns the time from which a receipt proves that its content has replaced the version before. A thief
// can upload an outdated content again, so such a content needs a later receipt than a new content does.
func earliestReceipt(before objstore.Version, isOutdated bool) time.Time {
	switch {
	case !isOutdated:
		return before.Time.Add(-OverlapMax)
	case before.Deleted:
		return before.Time
	}
	return before.Time.Add(OverlapMax) // an extension may renew the receipt of a content that has just been replaced
}

// settle puts into found those versions of later that their receipts prove to be newer than what found has. It returns
// the versions of later about which the receipts say nothing certain. later is in Ceph's order, newest first. outdated
// holds the contents that the versions in found have replaced.
func (r receipts) settle(found map[string]objstore.Version, later []objstore.Version, outdated map[taggedName]bool) (open []objstore.Version) {
	isCopy := func(v objstore.Version) bool { return v.Tag != "" && v.Tag == found[v.Name].Tag }
	proven := map[string]bool{}
	for _, v := range slices.Backward(later) {
		before := found[v.Name]
		at := r.of(v)
		if !at.IsZero() && !isCopy(v) && !at.Before(earliestReceipt(before, outdated[taggedName{v.Name, v.Tag}])) {
			outdated[taggedName{v.Name, before.Tag}] = true
			v.Time = slices.MaxFunc([]time.Time{at, before.Time}, time.Time.Compare)
			found[v.Name] = v
			proven[v.Name] = true
		}
	}
	return slices.DeleteFunc(later, func(v objstore.Version) bool { return isCopy(v) || proven[v.Name] && !r.of(v).IsZero() })
}
