package bubble

import (
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal"
)

// A fleet on real files, which can be deleted or replaced while they are open. A crash there loses nothing.

func onFiles(s *setup) bool  { return s.files }
func inMemory(s *setup) bool { return !s.files }

func init() {
	maps.Copy(kinds, map[string]kind{
		"unlink": {fault: (*trial).unlink, variants: []string{"delete", "delete-all", "move", "replace"}, needs: onFiles},
	})
}

// useFiles puts a server's data into a directory of the host.
func useFiles(o *server.Options, dir string) {
	o.DataDir, o.Files, o.OpenImage = dir, nil, nil
	o.OpenJournal = func(o journal.Options) (*journal.Journal, error) {
		o.MemTableBytes, o.ReserveBytes = 1<<20, -1
		return journal.Open(o)
	}
}

// storage returns the file system and the data directory of a process.
func (t *trial) storage(p *process) (vfs.FS, string) {
	if t.root != "" {
		return vfs.Default, filepath.Join(t.root, p.m.name)
	}
	return p.disk.mem, dataDir
}

// saveMax is how long a server may take to notice that an open image has lost its path, and to save it.
const saveMax = 15 * time.Second

// unlink takes the path of an open image away, on one server or on all. The next restart shows whether it was saved.
func (t *trial) unlink(s *scene) func() {
	t.awaitOrders()
	if !t.quiet {
		return nil
	}
	for _, m := range t.holders() {
		f, _ := t.imageOf(m, s.v)
		if f.fs == nil || m != s.m && s.with != "delete-all" {
			continue
		}
		var err error
		if s.with == "move" {
			err = os.Rename(f.path, filepath.Join(t.root, "moved"+m.name))
		} else {
			err = os.Remove(f.path)
		}
		if err == nil && s.with == "replace" {
			err = os.WriteFile(f.path, []byte("another file"), 0o600)
		}
		if err != nil {
			t.fatalf("%v", err)
		}
	}
	time.Sleep(saveMax)
	return func() {}
}
