package archive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"
)

// Comes from: a listing of versions for --as-of. Does: finds the versions that existed at that time, although the store
// lists them with the later time at which their lock was extended. Goes to: versions.go.
//
// If the store no longer knows when it received a version, a receipt tells (versions_receipts.go). Without a receipt, the
// version's own name or content is all that says so. A thief who has the encryption key can forge those, and can extend a
// lock as the servers do. Such a version is therefore doubtful, and reading fails unless the operator has said what to do
// with it. It cannot just be left out, because 0.5.0 writes no receipts, and a thief can redate a receipt too.

// doubtRule is the option doubtful of a bucket's URL.
type doubtRule string

const (
	refuseDoubtful doubtRule = ""
	acceptDoubtful doubtRule = "accept"
	ignoreDoubtful doubtRule = "ignore"
)

var errDoubtful = errors.New("the store cannot tell an extended lock from a backdated forgery")

// redating is a Store in which the extension of a lock may change the time of a version.
type redating interface {
	// storedBetween returns what the store knows of when it received a listed version. earliest is zero if the store
	// has lost that time.
	storedBetween(ctx context.Context, name string, v Version) (earliest, latest time.Time, err error)
	// tryExtension calls extend, which extends the lock of an object. It fails if storedBetween would be wrong afterwards.
	tryExtension(ctx context.Context, name string, extend func() error) error
	// losesTimes reports whether the store is one that needs receipts. It may ask for the listed versions of dir.
	losesTimes(ctx context.Context, dir string, listed []Version) (bool, error)
	// sentAt returns when the upload of a version began according to its writer, or zero.
	sentAt(ctx context.Context, name string, v Version) (time.Time, error)
	// ruleForDoubt says what to do with a doubtful version.
	ruleForDoubt() doubtRule
}

// signatureSkewMax is how far the clocks of a server and a store can differ before the store refuses all requests.
const signatureSkewMax = 15 * time.Minute

// addRedated adds to found those versions of later that existed at the time. found holds the last version of each object
// that is listed up to the time, and later holds all versions that are listed after it. For outdated, see settle.
func (p *pastStore) addRedated(ctx context.Context, dir, prefix string, found map[string]Version, later []Version, outdated map[taggedName]bool) error {
	store, ok := p.versioned.(redating)
	if !ok {
		return nil
	}
	isIrrelevant := func(v Version) bool { return v.Deleted || !isLockable(join(dir, v.Name)) }
	relevant := slices.DeleteFunc(slices.Clone(later), isIrrelevant)
	losesTimes, err := store.losesTimes(ctx, dir, relevant)
	if err != nil || len(relevant) == 0 {
		return err
	}
	// The servers extend only the present version of an object, so only the first later version can have existed.
	first := firstVersions(later, losesTimes)
	candidates := slices.DeleteFunc(slices.Collect(maps.Values(first)), isIrrelevant)
	listed := maps.Clone(found)
	var oldest receipts
	if losesTimes && getsReceipt(join(dir, relevant[0].Name)) {
		var r receipts
		r, oldest, err = p.listReceipts(ctx, dir, prefix)
		if err != nil {
			return err
		}
		rivals := r.rivals(listed, relevant)
		candidates = r.settle(found, relevant, outdated) // any of them may be doubtful, because a thief can extend every version
		if err := p.refuseRollbacks(ctx, store.ruleForDoubt(), dir, found, rivals, r, outdated); err != nil {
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
func firstVersions(list []Version, byOrder bool) map[string]Version {
	first := map[string]Version{}
	for _, v := range list {
		if known, ok := first[v.Name]; !ok || byOrder || !v.isLater(&known) {
			first[v.Name] = v
		}
	}
	return first
}

// redated returns the candidates that existed at the time. found holds the versions that they have replaced, and
// oldest holds the first receipt of each content.
func (p *pastStore) redated(ctx context.Context, store redating, dir string, found map[string]Version, candidates []Version, oldest receipts) (existed []Version, err error) {
	err = prefetch(ctx, candidates, func(ctx context.Context, v Version) (yes bool, err error) {
		err = withPatience(ctx, CommandPatience, func(ctx context.Context) error {
			earliest, latest, err := store.storedBetween(ctx, join(dir, v.Name), v)
			yes = !latest.After(p.at)
			if err == nil && !yes && !earliest.After(p.at) {
				yes, err = p.seemsOlder(ctx, dir, v, found[v.Name], p.at)
				if yes && earliest.IsZero() && path.Base(dir) != chunksDir {
					yes, err = p.settleDoubt(ctx, store, dir, v)
				}
				if err == nil && !yes && earliest.IsZero() && getsReceipt(join(dir, v.Name)) {
					err = p.refuseFastClock(ctx, store, dir, v, found[v.Name], oldest.of(v))
				}
			}
			return err
		})
		if IsDamage(err) || IsRefusal(err) && !isWithheld(err) && !errors.Is(err, errDoubtful) { // a thief's version
			return false, nil
		}
		return yes, err
	}, func(v Version, yes bool) error {
		if yes {
			existed = append(existed, v)
		}
		return nil
	})
	return existed, err
}

// settleDoubt reports whether a version counts of which only its writer says that it existed at the time.
func (p *pastStore) settleDoubt(ctx context.Context, store redating, dir string, v Version) (bool, error) {
	name := join(dir, v.Name)
	sent, err := store.sentAt(ctx, name, v)
	if err != nil || sent.After(p.at) { // nobody can change the header of a version, so a lie hides only the liar's own version
		return false, err
	}
	if rule := store.ruleForDoubt(); rule != refuseDoubtful {
		return rule == acceptDoubtful, nil
	}
	return p.refuseIfReadable(ctx, dir, v, "claims to be older than --as-of")
}

// refuseIfReadable returns errDoubtful for a version that may have been redated, and from which data can come. claim says
// why the version may have existed at the time.
func (p *pastStore) refuseIfReadable(ctx context.Context, dir string, v Version, claim string) (unreadable bool, err error) {
	if s, ok := p.versioned.(Lockable); ok && errors.Is(s.CheckLock(ctx), errNeverLocked) {
		return false, nil // nobody can switch object lock off, so no lock was ever extended, and the store's time holds
	}
	name := join(dir, v.Name)
	a := &Archive{Store: p.versioned.AtVersion(v.ID), Key: p.key}
	switch path.Base(dir) {
	case segmentsDir:
		_, err = a.read(ctx, kindRecords, name, segmentBytes)
	case basesDir:
		_, err = a.read(ctx, kindBase, name, baseBytes)
	default:
		_, err = a.writtenAt(ctx, dir, v.Name)
	}
	if err != nil && !isUnreadable(err) {
		return false, err
	}
	if err != nil { // no data can come from this version, and a reader that needs it names the cause
		return true, nil
	}
	return false, Refusal(fmt.Errorf("%w: version %s of %s %s, but the store dates it %s, and it has no earlier receipt; "+
		"if no thief had the keys by then, give --as-of the latest time before the keys were stolen, and choose an older state with --at; "+
		"otherwise add &doubtful=ignore to the URL of --archive, which may leave out volumes or their last writes, "+
		"or &doubtful=accept if the store's access log shows no forged upload; see docs/thieves.md",
		errDoubtful, v.ID, name, claim, v.Time.UTC().Format(time.RFC3339Nano)))
}

// seemsOlder reports whether the name or the content of v says that v existed by a time. before is the version that v has
// replaced, or zero.
func (p *pastStore) seemsOlder(ctx context.Context, dir string, v, before Version, by time.Time) (bool, error) {
	a := &Archive{Store: p.versioned.AtVersion(v.ID), Key: p.key}
	replaces := before.ID != "" && !before.Deleted
	switch path.Base(dir) {
	case segmentsDir:
		segment, ok := parseSegment(v.Name)
		return ok && !replaces && segment.Time <= by.UnixNano(), nil
	case basesDir:
		base, ok := parseBase(v.Name)
		if base.ofSnapshot() {
			base.Time = int64(base.From.Sum) // the snapshot's time; see Snapshot.baseName
		}
		return ok && !replaces && base.Time <= by.UnixNano(), nil
	case chunksDir: // a chunk's name is its checksum, so a later chunk does no harm, and reading tells a repair from a forgery
		if !replaces {
			return true, nil
		}
		b, err := a.read(ctx, kindChunk, join(dir, v.Name), baseBytes)
		return err == nil && a.Key.sum(b).String() == v.Name, err
	case manifestsDir, descriptionsDir, successorsDir:
		written, err := a.writtenAt(ctx, dir, v.Name)
		if !replaces && isUnreadable(err) { // the reader then names the cause, such as a wrong key
			return true, nil
		}
		isReplay := written.Before(before.Time.Add(-signatureSkewMax))
		if err == nil && isReplay && replaces { // before may have its time from a receipt that was renewed after v was stored
			var previous authorship
			previous, err = p.authorshipOrZero(ctx, dir, before)
			isReplay = previous.Written.IsZero() || !written.After(previous.Written)
		}
		return err == nil && !written.After(by) && !isReplay, err
	}
	return false, nil
}

// writtenAt returns when a server wrote a manifest, a description or the note of a successor, by that server's clock.
func (a *Archive) writtenAt(ctx context.Context, dir, name string) (time.Time, error) {
	by, err := a.authorshipOf(ctx, dir, name)
	return by.Written, err
}

// authorship says which server wrote a manifest, a description or the note of a successor, and when.
type authorship struct {
	Server  string    `json:"server"`
	Written time.Time `json:"written"`
}

func (a *Archive) authorshipOf(ctx context.Context, dir, name string) (authorship, error) {
	is := kindDescription
	if dir == manifestsDir {
		is = kindManifest
	}
	var content authorship
	b, err := a.Store.Get(ctx, join(dir, name), manifestBytes+1024)
	if err == nil {
		err = openJSON(a.Key, is, join(dir, name), b, &content)
	}
	return content, err
}
