package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// Comes from: the server's periodic check of its files. Does: finds the files that were deleted or moved while the
// server runs. Goes to: the status.

// Missing returns the paths of files that the data directory should have but lacks. Without the files in state, the
// next start loses volumes. The checksum files in sums only cost a scrub. The result may include a file that is just
// being removed on purpose.
func (d *Dir) Missing(o *Options, entries []Entry) (state, sums []string) {
	want := []string{identityPath(o.Dir)}
	if own := OwnJournalDir(o.Dir, o.Journal); own != "" {
		want = append(want, placePath(o.Dir), filepath.Join(own, ownerName))
	}
	for i := range entries {
		want = append(want, d.Catalog.path(entries[i].UUID))
	}
	state = absent(o.Files, want)
	if displaced(d.locks[0]) && displaced(d.HighWater.file) { // the whole directory was moved, or replaced by a copy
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

// displaced reports whether file is an *os.File whose path now leads to another file, or to none.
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
