package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// Comes from: the server's regular look at its files. Does: finds those that were deleted or moved while it runs.
// Goes to: the status.

// Missing returns the files that the data directory should have, and lacks. Without those in state the next start loses
// volumes, while sums only cost a scrub. A file that is just being removed on purpose may be among them.
func (d *Dir) Missing(o *Options, entries []Entry) (state, sums []string) {
	want := []string{identityPath(o.Dir)}
	if own := OwnJournalDir(o.Dir, o.Journal); own != "" {
		want = append(want, placePath(o.Dir), filepath.Join(own, ownerName))
	}
	for i := range entries {
		want = append(want, d.Catalog.path(entries[i].UUID))
	}
	state = absent(o.Files, want)
	if displaced(d.locks[0]) && displaced(d.HighWater.file) { // a copy of the directory would have all the names
		state = []string{o.Dir}
	}
	return state, absent(o.Files, d.Sums.Files())
}

// absent returns the paths that do not exist. It lists each directory once.
func absent(files Files, paths []string) []string {
	there := map[string]bool{}
	unreadable := map[string]bool{}
	return slices.DeleteFunc(paths, func(path string) bool {
		dir := filepath.Dir(path)
		if _, listed := unreadable[dir]; !listed {
			names, err := files.List(dir)
			unreadable[dir] = err != nil && !errors.Is(err, fs.ErrNotExist)
			for _, name := range names {
				there[filepath.Join(dir, name)] = true
			}
		}
		return there[path] || unreadable[dir]
	})
}

// displaced reports whether an open file of the host is no longer the one at its path.
func displaced(file any) bool {
	f, ok := file.(*os.File)
	if !ok {
		return false
	}
	open, err := f.Stat()
	if err != nil {
		return false
	}
	there, err := os.Stat(f.Name())
	return errors.Is(err, fs.ErrNotExist) || err == nil && !os.SameFile(open, there)
}
