package settingsync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/blockrepl/team/settings"
)

// Comes from: saver.go. Does: compares a listing with this server's settings and audit trail, and stores the difference.
// So it also replaces what the store has lost. Goes to: the store.

const (
	// smallFragmentsMax is how many small fragments a stream may end with. The next upload replaces them by one fragment.
	smallFragmentsMax = 16
	// replacedKept is how long a fragment stays after another has replaced it, because a reader's listing may lag.
	replacedKept = time.Hour
)

// writer stores the fragments of one server in one archive. It is not safe for concurrent use.
type writer struct {
	Archive
	cluster, server string
	incarnation     string // tells the server from a namesake in an earlier cluster
	wall            func() time.Time
	lock            objstore.Retention
	deletes         bool

	fragments []archive.Fragment   // the cluster's needed fragments, as of the running upload
	locked    map[string]time.Time // until when they are known to be locked, by name
}

// upload makes the archive hold the settings, and the trail up to its ends.
func (w *writer) upload(ctx context.Context, s settings.Settings, t trail, ends []audit.End) error {
	listed, err := w.fragmentsOf(ctx, w.cluster)
	if err != nil {
		return err
	}
	w.fragments, _ = archive.SplitFragments(listed, w.wall())
	if err := w.uploadSettings(ctx, s); err != nil {
		return err
	}
	for _, end := range ends {
		if err := w.uploadStream(ctx, t, end); err != nil {
			return err
		}
	}
	if w.deletes {
		var names []string
		for _, p := range archive.DeletableFragments(listed, w.wall(), replacedKept) {
			names = append(names, path.Base(p.Name()))
		}
		_ = objstore.DeleteLeftovers(ctx, w.Store, objstore.SettingsDir, names...) // the next upload tries again
	}
	return nil
}

// series returns one of the cluster's series, and its fragments.
func (w *writer) series(kind archive.FragmentKind, name string) (archive.Series, []archive.Fragment) {
	s := archive.Series{Cluster: w.Key.Tag(w.cluster), Kind: kind, Writer: w.Key.Tag(name)}
	return s, slices.DeleteFunc(slices.Clone(w.fragments), func(p archive.Fragment) bool { return p.Series != s })
}

func (w *writer) put(ctx context.Context, p archive.Fragment, content []byte) error {
	err := p.Put(ctx, w.Store, w.Key, w.server, w.wall(), content)
	if err == nil {
		w.fragments = append(w.fragments, p)
	}
	return err
}

func (w *writer) uploadSettings(ctx context.Context, s settings.Settings) error {
	series, earlier := w.series(archive.FragmentOfSettings, w.server+"/"+w.incarnation)
	next := archive.Fragment{Series: series, Last: w.wall().UnixMicro()}
	var stored settings.Settings
	for _, p := range earlier {
		var err error
		if stored, err = w.readSettings(ctx, p); err != nil && !isUnusable(err) && !errors.Is(err, objstore.ErrMissing) {
			return err
		}
		next.Last = max(next.Last, p.Last+1)
	}
	content := s.Merge(stored).Encode() // a server that was put back in time must not drop a revocation
	if bytes.Equal(content, stored.Encode()) {
		return nil
	}
	return w.put(ctx, next, content)
}

func (w *writer) uploadStream(ctx context.Context, t trail, end audit.End) error {
	kind := archive.FragmentOfChanges
	if end.Refusals {
		kind = archive.FragmentOfRefusals
	}
	series, fragments := w.series(kind, end.Stream)
	fragments = withoutSmallEnd(fragments, end.Last)
	for at := reach(fragments, 0); at < end.Last; at = reach(fragments, at) {
		x, err := t.Export(end.Stream, at)
		if err != nil || len(x.Lines) == 0 {
			return err
		}
		if reach(fragments, x.After) > x.After { // this server lacks the missing lines too
			at = x.After
			continue
		}
		if err := w.put(ctx, archive.Fragment{Series: series, After: x.After, Last: x.Last}, x.Lines); err != nil {
			return err
		}
		at = x.Last
	}
	return nil
}

// reach returns up to which number the sorted fragments of a series have all lines behind the number at.
func reach(fragments []archive.Fragment, at int64) int64 {
	for _, p := range fragments {
		if p.After <= at {
			at = max(at, p.Last)
		}
	}
	return at
}

// withoutSmallEnd drops the small fragments at the end of a series, if they are many, and the lines up to last need another.
func withoutSmallEnd(fragments []archive.Fragment, last int64) []archive.Fragment {
	n := len(fragments)
	for n > 0 && fragments[n-1].Bytes < audit.ExcerptBytes && fragments[n-1].Last < last {
		n--
	}
	if len(fragments)-n < smallFragmentsMax {
		return fragments
	}
	return fragments[:n]
}

// retain extends the object lock of the fragments that the last upload has found or stored.
func (w *writer) retain(ctx context.Context) error {
	if w.lock.For == 0 {
		return nil
	}
	store, err := objstore.LockableOf(w.Store)
	if err == nil && w.locked == nil {
		err = store.CheckLock(ctx)
	}
	if err != nil {
		return err
	}
	want := objstore.ObjectLock{Mode: w.lock.Mode, Until: w.lock.Until(time.Now())}
	locked := map[string]time.Time{}
	for _, p := range w.fragments {
		until := w.locked[p.Name()]
		if until.Before(want.Until) && err == nil {
			if err = extendLock(ctx, store, p.Name(), want); err == nil {
				until = want.Until
			}
		}
		locked[p.Name()] = until
	}
	w.locked = locked
	return err
}

// extendLock reads the lock first, because another server has usually extended it.
func extendLock(ctx context.Context, store objstore.Lockable, name string, want objstore.ObjectLock) error {
	has, err := store.LockOf(ctx, name)
	if err == nil && has.Until.Before(want.Until) {
		_, err = store.Retain(ctx, name, want)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", objstore.ErrUnlocked, err)
	}
	return nil
}
