package objstore

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
)

// Comes from: Try. Does: sends the store every kind of request that the servers will send, and deletes what it has
// stored. Goes to: the check command.
//
// The objects lie in subdirectories of their own, which no reader of the archive lists.

// trial is one run of Try, which tests a store with every kind of request.
type trial struct {
	store    Store
	prunes   bool     // the servers will delete expired backups
	dir      string   // where the current steps store their objects
	stored   []string // the objects that may exist there
	warnings []string
}

// cleanUpWait bounds the deletion of a trial's objects, which is done even if the trial was interrupted.
const cleanUpWait = time.Minute

// TrialPrefix begins the names of the directories in which trials store their objects.
const TrialPrefix = "check-"

func newTrialDir() string { return TrialPrefix + rand.Text() }

// AddOnlyWarning is the warning of Try for keys that may not delete.
const AddOnlyWarning = "the keys may not delete; backups work, and `blockrepl backup prune` with other keys deletes expired backups and leftovers"

var trialContent = []byte("blockrepl check stores this, and deletes it")

// in runs steps in a new subdirectory of parent, up to the first that fails, and then deletes their objects.
func (t *trial) in(ctx context.Context, parent string, steps ...func(context.Context) error) error {
	t.dir = Join(parent, newTrialDir())
	t.stored = nil
	made, err := t.missingDirs(ctx)
	if err != nil {
		return err
	}
	for _, step := range steps {
		if err == nil {
			err = step(ctx)
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanUpWait)
	defer cancel()
	undeleted := t.deleteAll(ctx)
	for _, dir := range made {
		_ = t.store.Delete(ctx, dir) // this fails, as it should, if a server has begun to use the directory
	}
	switch {
	case err != nil || undeleted == nil:
		return err
	case !strings.HasPrefix(parent, VolumesDir+"/") && slices.Contains(t.warnings, AddOnlyWarning):
		return nil
	case strings.HasPrefix(parent, VolumesDir+"/"):
		return t.judgeUndeleted(undeleted)
	}
	t.warn(fmt.Sprintf("`blockrepl backup remove` may fail, because objects below %s/ cannot be deleted: %v", parent, undeleted))
	return nil
}

// judgeUndeleted returns the error for a deletion that has failed below the volumes' directory, or only adds a warning.
func (t *trial) judgeUndeleted(err error) error {
	switch {
	case !IsRefusal(err):
		return err
	case t.prunes:
		return fmt.Errorf("%w; keep needs keys that may delete, unless you set prune = \"elsewhere\" and run `blockrepl backup prune` with other keys", err)
	}
	t.warn(AddOnlyWarning)
	return nil
}

// missingDirs returns the directories that the steps would create in a file system, deepest first. They must not
// stay, because the servers may run as another user.
func (t *trial) missingDirs(ctx context.Context) (missing []string, _ error) {
	if t.store.MayKeepVersions() { // a bucket, which has no directories
		return nil, nil
	}
	for _, dir := range []string{t.dir, Join(swapsDir, t.dir)} {
		for ; dir != "."; dir = path.Dir(dir) {
			siblings, err := t.store.Dirs(ctx, path.Dir(dir))
			if err != nil {
				return nil, err
			}
			if !slices.Contains(siblings, path.Base(dir)) {
				missing = append(missing, dir)
			}
		}
	}
	return missing, nil
}

// name returns the name of an object that a step is about to store.
func (t *trial) name(base string) string {
	t.stored = append(t.stored, Join(t.dir, base))
	return Join(t.dir, base)
}

func (t *trial) warn(text string) {
	if !slices.Contains(t.warnings, text) {
		t.warnings = append(t.warnings, text)
	}
}

// expect reads an object, compares it, and returns its tag.
func (t *trial) expect(ctx context.Context, name string, want []byte) (tag string, err error) {
	got, tag, err := t.store.Load(ctx, name, len(want)+1024)
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("%s returned different data than was stored as %s", t.store, name)
	}
	return tag, err
}

// replace treats an object as the servers treat a manifest: it looks for it, creates it, and replaces it twice. Last it
// checks that the store refuses to replace a version that is gone.
func (t *trial) replace(ctx context.Context) error {
	name := t.name("replaced")
	if _, err := t.store.Get(ctx, name, len(trialContent)); err == nil {
		return fmt.Errorf("%s returned %s, which was never stored", t.store, name)
	} else if !errors.Is(err, ErrMissing) {
		return fmt.Errorf("the store does not report a missing object as missing: %w", err)
	}
	var tag, previous string
	for version := range 3 {
		content := fmt.Appendf(nil, "%s: %d", trialContent, version)
		_, err := t.store.Swap(ctx, name, content, tag)
		if errors.Is(err, ErrExists) {
			return fmt.Errorf("%s refuses a conditional write of %s, although nobody else has written it", t.store, name)
		}
		if err != nil {
			return err
		}
		previous = tag
		if tag, err = t.expect(ctx, name, content); err != nil {
			return err
		}
	}
	_, err := t.store.Swap(ctx, name, trialContent, previous)
	return t.wantRefusal("If-Match", err)
}

// wantRefusal checks the result of a conditional write that the store should have refused. If the write succeeded, it
// adds a warning.
func (t *trial) wantRefusal(condition string, err error) error {
	if err == nil {
		t.warn("the store does not enforce the condition " + condition + "; backups work, but one server may overwrite what another has just stored, " +
			"until the next round corrects it")
	}
	if errors.Is(err, ErrExists) {
		return nil
	}
	return err
}

// storeOnce treats an object as the servers treat a chunk, which several may store, and which is replaced if damaged.
func (t *trial) storeOnce(ctx context.Context) error {
	name := t.name("once")
	if err := t.store.Put(ctx, name, trialContent, true); err != nil {
		return fmt.Errorf("create %s: %w", name, err)
	}
	if err := t.wantRefusal("If-None-Match", t.store.Put(ctx, name, trialContent, true)); err != nil {
		return err
	}
	if err := t.store.Put(ctx, name, trialContent[1:], false); err != nil {
		return err
	}
	if _, err := t.expect(ctx, name, trialContent[1:]); err != nil {
		return err
	}
	if got, err := t.store.GetRange(ctx, name, 2, 5); err != nil || !bytes.Equal(got, trialContent[3:8]) {
		t.warn("the store does not return a range of an object correctly; backups and restores work, but `attach --backup` may not")
	}
	return nil
}

// storeLarge returns a step that stores an object of that size, which a proxy may not let through.
func (t *trial) storeLarge(size int) func(context.Context) error {
	return func(ctx context.Context) error {
		name := t.name("large")
		content := make([]byte, size)
		_, _ = rand.Read(content) // it never fails
		err := t.store.Put(ctx, name, content, true)
		if err == nil {
			_, err = t.expect(ctx, name, content)
		}
		if err != nil {
			return fmt.Errorf("the servers store objects of up to %d MiB: %w", (size+1<<20-1)>>20, err)
		}
		return nil
	}
}

// list checks that a listing shows the objects of the earlier steps, also if it starts after the first.
func (t *trial) list(ctx context.Context) error {
	var want []string
	for _, name := range slices.Sorted(slices.Values(t.stored)) {
		want = append(want, path.Base(name))
	}
	for skipped, after := range []string{"", want[0]} {
		var got []string
		err := t.store.List(ctx, t.dir, after, func(o Object) error {
			got = append(got, o.Name)
			if o.Time.IsZero() || o.Bytes == 0 {
				return fmt.Errorf("%s lists %s without its time or its size", t.store, Join(t.dir, o.Name))
			}
			return nil
		})
		if err != nil {
			return err
		}
		if !slices.Equal(got, want[skipped:]) {
			t.warn("a listing lacks objects that were just stored; listings may lag up to a day, but a store that does not list in the order of names is unfit")
		}
	}
	return nil
}

// deleteAll deletes the objects of the steps, and the last of them twice, because the servers repeat deletions.
func (t *trial) deleteAll(ctx context.Context) error {
	last := t.stored[len(t.stored)-1]
	for _, name := range append(t.stored, last) {
		if err := t.store.Delete(ctx, name); err != nil {
			return err
		}
		if !t.store.MayKeepVersions() {
			_ = t.store.Delete(ctx, Join(swapsDir, name)) // the empty file that Swap locks in a directory
		}
	}
	_, err := t.store.Get(ctx, last, LargestObject)
	switch {
	case err == nil:
		return fmt.Errorf("%s still has %s after it was deleted", t.store, last)
	case errors.Is(err, ErrMissing):
		return nil
	}
	return err
}
