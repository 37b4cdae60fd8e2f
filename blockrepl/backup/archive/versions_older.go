package archive

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: versions_redated.go, at Ceph. Does: refuses where --as-of might otherwise show a true state that is older
// than the one asked for. Goes to: the command, which fails.

// refuseFastClock returns objstore.ErrDoubtful if only the writer's clock, which may have been ahead, dates v after the time.
// before is the version that v has replaced, and receipt is the time of the first receipt for v. Both may be zero.
func (p *pastStore) refuseFastClock(ctx context.Context, store objstore.Redating, dir string, v, before objstore.Version, receipt time.Time) error {
	if store.RuleForDoubt() != objstore.RefuseDoubtful {
		return nil
	}
	horizon := p.at.Add(objstore.SignatureSkewMax)
	isNear, err := p.seemsOlder(ctx, dir, v, before, horizon)
	if err != nil || !isNear {
		return err
	}
	sent, err := store.SentAt(ctx, objstore.Join(dir, v.Name), v)
	if err != nil || sent.After(horizon) {
		return err
	}
	if !receipt.IsZero() { // a receipt from long after the upload was renewed or redated, so it does not date the upload
		longBefore := receipt.Add(-OverlapMax)
		isLate := sent.Before(longBefore)
		if sent.IsZero() { // a server's first upload lacks the header
			isLate, err = p.seemsOlder(ctx, dir, v, before, longBefore)
		}
		if err != nil || !isLate {
			return err
		}
	}
	_, err = p.refuseIfReadable(ctx, dir, v, "is older than --as-of if its writer's clock was ahead")
	return err
}

// rivals returns the versions of later that have a receipt, and the listed versions of the same objects. The contents of
// all of them existed at the time.
func (r receipts) rivals(listed map[string]objstore.Version, later []objstore.Version) (list []objstore.Version) {
	seen := map[string]bool{}
	for _, v := range later {
		if r.of(v).IsZero() {
			continue
		}
		if known, ok := listed[v.Name]; ok && !known.Deleted && !seen[v.Name] {
			list = append(list, known)
		}
		seen[v.Name] = true
		list = append(list, v)
	}
	return list
}

// refuseRollbacks returns objstore.ErrDoubtful if a rival was written after the version in found. A receipt proves that a content
// existed, but not that it was the newest, because a renewal can be late, and an upload can fail after its receipt.
// For outdated, see settle.
func (p *pastStore) refuseRollbacks(ctx context.Context, rule objstore.DoubtRule, dir string, found map[string]objstore.Version, rivals []objstore.Version,
	r receipts, outdated map[taggedName]bool) error {
	if rule == objstore.AcceptDoubtful || !slices.Contains([]string{objstore.ManifestsDir, objstore.DescriptionsDir, objstore.SuccessorsDir}, dir) {
		return nil // in other directories, all true versions of an object hold the same data
	}
	rivals = slices.DeleteFunc(rivals, func(v objstore.Version) bool { return found[v.Name].Deleted || v.Tag == found[v.Name].Tag })
	read := func(ctx context.Context, v objstore.Version) (by authorship, err error) {
		err = objstore.WithPatience(ctx, objstore.CommandPatience, func(ctx context.Context) error {
			by, err = p.authorshipOrZero(ctx, dir, v)
			return err
		})
		return by, err
	}
	return objstore.Prefetch(ctx, rivals, read, func(rival objstore.Version, rivalBy authorship) error {
		chosen := found[rival.Name]
		chosenBy, err := read(ctx, chosen)
		if err != nil || chosenBy.Written.IsZero() || !rivalBy.Written.After(chosenBy.Written) {
			return err
		}
		if !outdated[taggedName{chosen.Name, chosen.Tag}] && haveRaced(chosenBy, rivalBy, r.of(chosen)) {
			return nil
		}
		if rule == objstore.IgnoreDoubtful {
			rival.Time = chosen.Time
			found[rival.Name] = rival
			return nil
		}
		return objstore.Refusal(fmt.Errorf("%w: the receipts choose version %s of %s, but version %s was written later, and also before --as-of; "+
			"add &doubtful=ignore to the URL of --archive to read the later one, "+
			"or &doubtful=accept if a server's clock was set back between the two; see docs/backup/thieves.md",
			objstore.ErrDoubtful, chosen.ID, objstore.Join(dir, rival.Name), rival.ID))
	})
}

// haveRaced reports whether two servers uploaded at the same time, so that the version written first may have arrived
// last. Every server notices a change of the description, and tries to store it. receipt is that of the first version.
func haveRaced(first, second authorship, receipt time.Time) bool {
	return first.Server != second.Server && second.Written.Sub(first.Written) < OverlapMax && !receipt.Before(second.Written)
}

// authorshipOrZero is like Archive.authorshipOf for a version, but returns zero if no data can come from the version.
func (p *pastStore) authorshipOrZero(ctx context.Context, dir string, v objstore.Version) (authorship, error) {
	by, err := (&Archive{Store: p.versioned.AtVersion(v.ID), Key: p.key}).authorshipOf(ctx, dir, v.Name)
	if IsDamage(err) || IsUnreadable(err) || objstore.IsRefusal(err) && !IsWithheld(err) {
		return authorship{}, nil
	}
	return by, err
}
