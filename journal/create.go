package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// creatingName is the name of a marker file that exists while a journal is being created: from before pebble's first
// file until the first Open returns. A power cut in that time can leave a database that refers to missing files. The
// marker proves that such a database never acknowledged a write, so it can be deleted.
const creatingName = "CREATING"

// makeDir durably creates a directory and any missing parents.
func makeDir(f vfs.FS, dir string) error {
	var parents []string
	for d := dir; ; d = f.PathDir(d) {
		if _, err := f.Stat(d); err == nil || f.PathDir(d) == d {
			break
		} else if !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("look at %s: %w", d, err)
		}
		parents = append(parents, f.PathDir(d))
	}
	if err := f.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create directory %s: %w", dir, err)
	}
	for _, p := range parents {
		if err := syncDir(f, p); err != nil {
			return err
		}
	}
	return nil
}

func syncDir(f vfs.FS, dir string) error {
	d, err := f.OpenDir(dir)
	if err == nil {
		err = errors.Join(d.Sync(), d.Close())
	}
	if err != nil {
		return fmt.Errorf("sync directory %s: %w", dir, err)
	}
	return nil
}

// beginCreation prepares an empty directory, or one whose creation was interrupted, for a new database. The
// caller holds the directory's lock.
func (j *Journal) beginCreation() error {
	names, err := j.fs.List(j.o.Dir)
	if err != nil {
		return fmt.Errorf("list directory: %w", err)
	}
	creating := j.fs.PathJoin(j.o.Dir, creatingName)
	_, err = j.fs.Stat(creating)
	started := err == nil
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("look at %s: %w", creating, err)
	}
	for _, n := range names {
		if n == "LOCK" || n == creatingName {
			continue
		}
		if !started {
			return nil // a complete journal, or something that pebble will reject
		}
		if err := j.fs.RemoveAll(j.fs.PathJoin(j.o.Dir, n)); err != nil {
			return fmt.Errorf("remove what an unfinished creation left: %w", err)
		}
	}
	if !started {
		w, err := j.fs.Create(creating, vfs.WriteCategoryUnspecified)
		if err == nil {
			err = errors.Join(w.Sync(), w.Close())
		}
		if err != nil {
			return fmt.Errorf("create %s: %w", creating, err)
		}
	}
	j.creating = true
	return syncDir(j.fs, j.o.Dir)
}

// wasCreated returns fs.ErrNotExist if beginCreation would create a new database.
func (j *Journal) wasCreated() error {
	names, err := j.fs.List(j.o.Dir)
	if err != nil {
		return fmt.Errorf("list directory: %w", err)
	}
	names = slices.DeleteFunc(names, func(n string) bool { return n == "LOCK" })
	if len(names) == 0 || slices.Contains(names, creatingName) {
		return fmt.Errorf("the directory is empty, or its creation was cut short: %w", fs.ErrNotExist)
	}
	return nil
}

// endCreation commits the creation by removing the marker.
func (j *Journal) endCreation() error {
	if !j.creating {
		return nil
	}
	// Pebble's files must be durable before the marker is removed.
	if err := syncDir(j.fs, j.o.Dir); err != nil {
		return err
	}
	if err := j.fs.Remove(j.fs.PathJoin(j.o.Dir, creatingName)); err != nil {
		return fmt.Errorf("end creation: %w", err)
	}
	j.creating = false
	return syncDir(j.fs, j.o.Dir)
}

// HoldsData reports whether a copy of a closed journal needs the file of that name. The lock file, the ballast and old
// WAL files are not needed.
func HoldsData(name string) bool {
	return name != "LOCK" && name != ballastName && !strings.HasPrefix(name, oldPrefix)
}
