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
// The servers extend only the present version of an object. So of the versions that are listed with a later time, only
// the first can have existed. If the store no longer knows when it received that version, the version's own name or
// content is all that says so. A thief who has the encryption key can forge those, and can extend a lock as the servers do.
// Such a version is therefore doubtful, and reading fails unless the operator has said what to do with it.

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
	// ruleForDoubt says what to do with a doubtful version.
	ruleForDoubt() doubtRule
}

// signatureSkewMax is how far the clocks of a server and a store can differ before the store refuses all requests.
const signatureSkewMax = 15 * time.Minute

// redated returns the versions of next that existed at the time. next holds the first version of each object that is
// listed with a later time, and found holds the version before that one, if there is any.
func (p *pastStore) redated(ctx context.Context, dir string, found, next map[string]Version) (existed []Version, err error) {
	store, ok := p.versioned.(redating)
	if !ok {
		return nil, nil
	}
	candidates := slices.DeleteFunc(slices.Collect(maps.Values(next)), func(v Version) bool { return v.Deleted || !isLockable(join(dir, v.Name)) })
	err = prefetch(ctx, candidates, func(ctx context.Context, v Version) (yes bool, err error) {
		err = withPatience(ctx, CommandPatience, func(ctx context.Context) error {
			earliest, latest, err := store.storedBetween(ctx, join(dir, v.Name), v)
			yes = !latest.After(p.at)
			if err == nil && !yes && !earliest.After(p.at) {
				yes, err = p.seemsOlder(ctx, dir, v, found[v.Name])
				if yes && earliest.IsZero() && path.Base(dir) != chunksDir {
					yes, err = p.settleDoubt(ctx, store.ruleForDoubt(), dir, v)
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
			v.Time = p.at
			existed = append(existed, v)
		}
		return nil
	})
	return existed, err
}

// settleDoubt reports whether a version counts of which only its writer says that it existed at the time.
func (p *pastStore) settleDoubt(ctx context.Context, rule doubtRule, dir string, v Version) (_ bool, err error) {
	if rule != refuseDoubtful {
		return rule == acceptDoubtful, nil
	}
	if s, ok := p.versioned.(Lockable); ok && errors.Is(s.CheckLock(ctx), ErrNoLock) {
		return false, nil // nobody can switch object lock off, so no lock was ever extended, and the store's time holds
	}
	a := &Archive{Store: p.versioned.AtVersion(v.ID), Key: p.key}
	name := join(dir, v.Name)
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
	return false, refusal{fmt.Errorf("%w: version %s of %s claims to be older than --as-of, but the store dates it %s; "+
		"if no thief had the keys by then, give --as-of the latest time before the keys were stolen, and choose an older state with --at; "+
		"otherwise add &doubtful=ignore to the URL of --archive, which may leave out volumes or their last writes, "+
		"or &doubtful=accept if the store's access log shows no forged upload; see docs/thieves.md",
		errDoubtful, v.ID, name, v.Time.UTC().Format(time.RFC3339Nano))}
}

// seemsOlder reports whether the name or the content of v says that v existed at the time. before is the version that v has
// replaced, or zero.
func (p *pastStore) seemsOlder(ctx context.Context, dir string, v, before Version) (bool, error) {
	a := &Archive{Store: p.versioned.AtVersion(v.ID), Key: p.key}
	replaces := before.ID != "" && !before.Deleted
	switch path.Base(dir) {
	case segmentsDir:
		segment, ok := parseSegment(v.Name)
		return ok && !replaces && segment.Time <= p.at.UnixNano(), nil
	case basesDir:
		base, ok := parseBase(v.Name)
		if base.ofSnapshot() {
			base.Time = int64(base.From.Sum) // the snapshot's time; see Snapshot.baseName
		}
		return ok && !replaces && base.Time <= p.at.UnixNano(), nil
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
		return err == nil && !written.After(p.at) && !isReplay, err
	}
	return false, nil
}

// writtenAt returns when a server wrote a manifest, a description or the note of a successor, by that server's clock.
func (a *Archive) writtenAt(ctx context.Context, dir, name string) (time.Time, error) {
	is := kindDescription
	if dir == manifestsDir {
		is = kindManifest
	}
	var content struct {
		Written time.Time `json:"written"`
	}
	b, err := a.Store.Get(ctx, join(dir, name), manifestBytes+1024)
	if err == nil {
		err = openJSON(a.Key, is, join(dir, name), b, &content)
	}
	return content.Written, err
}
