package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Comes from: a listing of versions for --as-of. Does: finds the versions that existed at that time, although the store
// lists them with the later time at which their lock was extended. Goes to: versions.go.
//
// If the store no longer knows when it received a version, a receipt tells (versions_receipts.go). Without a receipt, the
// version's own name or content is all that says so. A thief who has the encryption key can forge those, and can extend a
// lock as the servers do. Such a version is therefore doubtful, and reading fails unless the operator has said what to do
// with it. It cannot just be left out, because the uploads of 0.5.0 have no receipts, and a thief can redate a receipt too.

// addRedated adds to found those versions of later that existed at the time. found holds the last version of each object
// that is listed up to the time, and later holds all versions that are listed after it. For outdated, see settle.
func (p *pastStore) addRedated(ctx context.Context, dir, prefix string, found map[string]objstore.Version, later []objstore.Version, outdated map[taggedName]bool) error {
	store, ok := p.versioned.(objstore.Redating)
	if !ok {
		return nil
	}
	isIrrelevant := func(v objstore.Version) bool { return v.Deleted || !objstore.IsLockable(objstore.Join(dir, v.Name)) }
	relevant := slices.DeleteFunc(slices.Clone(later), isIrrelevant)
	losesTimes, err := store.LosesTimes(ctx, dir, relevant)
	if err != nil || len(relevant) == 0 {
		return err
	}
	// The servers extend only the present version of an object, so only the first later version can have existed.
	first := firstVersions(later, losesTimes)
	candidates := slices.DeleteFunc(slices.Collect(maps.Values(first)), isIrrelevant)
	listed := maps.Clone(found)
	var oldest receipts
	if losesTimes && objstore.GetsReceipt(objstore.Join(dir, relevant[0].Name)) {
		var r receipts
		r, oldest, err = p.listReceipts(ctx, dir, prefix)
		if err != nil {
			return err
		}
		rivals := r.rivals(listed, relevant)
		candidates = r.settle(found, relevant, outdated) // any of them may be doubtful, because a thief can extend every version
		if err := p.refuseRollbacks(ctx, store.RuleForDoubt(), dir, found, rivals, r, outdated); err != nil {
			return err
		}
	}
	existed, err := p.redated(ctx, store, dir, found, candidates, oldest)
	for _, v := range existed {
		if v.ID == first[v.Name].ID {
			found[v.Name] = v
		}
	}
	for name, v := range found {
		if v.ID != listed[name].ID { // all get one time, or a chunk would seem to have been replaced after its base
			v.Time = p.at
			found[name] = v
		}
	}
	return err
}

// firstVersions returns the earliest version of each object. If byOrder is set, it goes by the order of the list, which
// is newest first, and not by the times.
func firstVersions(list []objstore.Version, byOrder bool) map[string]objstore.Version {
	first := map[string]objstore.Version{}
	for _, v := range list {
		if known, ok := first[v.Name]; !ok || byOrder || !v.IsLater(&known) {
			first[v.Name] = v
		}
	}
	return first
}

// redated returns the candidates that existed at the time. found holds the versions that they have replaced, and
// oldest holds the first receipt of each content.
func (p *pastStore) redated(ctx context.Context, store objstore.Redating, dir string, found map[string]objstore.Version, candidates []objstore.Version, oldest receipts) (existed []objstore.Version, err error) {
	err = objstore.Prefetch(ctx, candidates, func(ctx context.Context, v objstore.Version) (yes bool, err error) {
		err = objstore.WithPatience(ctx, objstore.CommandPatience, func(ctx context.Context) error {
			earliest, latest, err := store.StoredBetween(ctx, objstore.Join(dir, v.Name), v)
			yes = !latest.After(p.at)
			if err == nil && !yes && !earliest.After(p.at) {
				yes, err = p.seemsOlder(ctx, dir, v, found[v.Name], p.at)
				if yes && earliest.IsZero() && path.Base(dir) != objstore.ChunksDir {
					yes, err = p.settleDoubt(ctx, store, dir, v)
				}
				if err == nil && !yes && earliest.IsZero() && objstore.GetsReceipt(objstore.Join(dir, v.Name)) {
					err = p.refuseFastClock(ctx, store, dir, v, found[v.Name], oldest.of(v))
				}
			}
			return err
		})
		if IsDamage(err) || objstore.IsRefusal(err) && !IsWithheld(err) && !errors.Is(err, objstore.ErrDoubtful) { // a thief's version
			return false, nil
		}
		return yes, err
	}, func(v objstore.Version, yes bool) error {
		if yes {
			existed = append(existed, v)
		}
		return nil
	})
	return existed, err
}

// settleDoubt reports whether a version counts of which only its writer says that it existed at the time.
func (p *pastStore) settleDoubt(ctx context.Context, store objstore.Redating, dir string, v objstore.Version) (bool, error) {
	name := objstore.Join(dir, v.Name)
	sent, err := store.SentAt(ctx, name, v)
	if err != nil || sent.After(p.at) { // nobody can change the header of a version, so a lie hides only the liar's own version
		return false, err
	}
	if rule := store.RuleForDoubt(); rule != objstore.RefuseDoubtful {
		return rule == objstore.AcceptDoubtful, nil
	}
	return p.refuseIfReadable(ctx, dir, v, "claims to be older than --as-of")
}

// refuseIfReadable returns objstore.ErrDoubtful for a version that may have been redated, and from which data can come. claim says
// why the version may have existed at the time.
func (p *pastStore) refuseIfReadable(ctx context.Context, dir string, v objstore.Version, claim string) (unreadable bool, err error) {
	if s, ok := p.versioned.(objstore.Lockable); ok && errors.Is(s.CheckLock(ctx), objstore.ErrNeverLocked) {
		return false, nil // nobody can switch object lock off, so no lock was ever extended, and the store's time holds
	}
	name := objstore.Join(dir, v.Name)
	a := &Archive{Store: p.versioned.AtVersion(v.ID), Key: p.key}
	switch path.Base(dir) {
	case objstore.SegmentsDir:
		_, err = a.read(ctx, kindRecords, name, segmentBytes)
	case objstore.BasesDir:
		_, err = a.read(ctx, kindBase, name, BaseBytes)
	default:
		_, err = a.writtenAt(ctx, dir, v.Name)
	}
	if err != nil && !IsUnreadable(err) {
		return false, err
	}
	if err != nil { // no data can come from this version, and a reader that needs it names the cause
		return true, nil
	}
	return false, objstore.Refusal(fmt.Errorf("%w: version %s of %s %s, but the store dates it %s, and it has no earlier receipt; "+
		"if no thief had the keys by then, give --as-of the latest time before the keys were stolen, and choose an older state with --at; "+
		"otherwise add &doubtful=ignore to the URL of --archive, which may leave out volumes or their last writes, "+
		"or &doubtful=accept if the store's access log shows no forged upload; see docs/backup/thieves.md",
		objstore.ErrDoubtful, v.ID, name, claim, v.Time.UTC().Format(time.RFC3339Nano)))
}

// seemsOlder reports whether the name or the content of v says that v existed by a time. before is the version that v has
// replaced, or zero.
func (p *pastStore) seemsOlder(ctx context.Context, dir string, v, before objstore.Version, by time.Time) (bool, error) {
	a := &Archive{Store: p.versioned.AtVersion(v.ID), Key: p.key}
	replaces := before.ID != "" && !before.Deleted
	switch path.Base(dir) {
	case objstore.SegmentsDir:
		segment, ok := ParseSegment(v.Name)
		return ok && !replaces && segment.Time <= by.UnixNano(), nil
	case objstore.BasesDir:
		base, ok := ParseBase(v.Name)
		if base.OfSnapshot() {
			base.Time = int64(base.From.Sum) // the snapshot's time; see Snapshot.BaseName
		}
		return ok && !replaces && base.Time <= by.UnixNano(), nil
	case objstore.ChunksDir: // a chunk's name is its checksum, so a later chunk does no harm, and reading tells a repair from a forgery
		if !replaces {
			return true, nil
		}
		b, err := a.read(ctx, kindChunk, objstore.Join(dir, v.Name), BaseBytes)
		sum, _ := ParseSum(v.Name)
		return err == nil && a.Key.IsNamed(b, sum), err
	case objstore.ManifestsDir, objstore.DescriptionsDir, objstore.SuccessorsDir, objstore.SettingsDir:
		written, err := a.writtenAt(ctx, dir, v.Name)
		if !replaces && IsUnreadable(err) { // the reader then names the cause, such as a wrong key
			return true, nil
		}
		isReplay := written.Before(before.Time.Add(-objstore.SignatureSkewMax))
		if err == nil && isReplay && replaces { // before may have its time from a receipt that was renewed after v was stored
			var previous authorship
			previous, err = p.authorshipOrZero(ctx, dir, before)
			isReplay = previous.Written.IsZero() || !written.After(previous.Written)
		}
		return err == nil && !written.After(by) && !isReplay, err
	}
	return false, nil
}

// writtenAt returns when a server wrote a manifest, a description, a fragment or the note of a successor, by that server's clock.
func (a *Archive) writtenAt(ctx context.Context, dir, name string) (time.Time, error) {
	by, err := a.authorshipOf(ctx, dir, name)
	return by.Written, err
}

// authorship says which server wrote a manifest, a description, a fragment or the note of a successor, and when.
type authorship struct {
	Server  string    `json:"server"`
	Written time.Time `json:"written"`
}

func (a *Archive) authorshipOf(ctx context.Context, dir, name string) (authorship, error) {
	is := kindDescription
	switch dir {
	case objstore.ManifestsDir:
		is = kindManifest
	case objstore.SettingsDir:
		is = kindFragment
	}
	var content authorship
	b, err := a.Store.Get(ctx, objstore.Join(dir, name), objstore.ManifestBytes+1024)
	if err == nil {
		err = openJSON(a.Key, is, objstore.Join(dir, name), b, &content)
	}
	return content, err
}
