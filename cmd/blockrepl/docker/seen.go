package docker

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
)

const seenVersion = 1

// seen holds the volumes that this host has seen and that are not known to be gone.
type seen struct {
	file string
	log  *slog.Logger

	mu      sync.Mutex        // held over the file's write, so that an older set cannot replace a newer one
	uuids   map[string]string // maps a Docker volume's name to its uuid; "" if the uuid is not known yet
	unsaved bool
}

// seenFile is the content of seen.json.
type seenFile struct {
	Version int               `json:"version"`
	UUIDs   map[string]string `json:"uuids"`
}

// openSeen reads the set of seen volumes from seen.json, and adds the volumes that have a record in st. A damaged file
// does not stop the plugin, because it has mounts to reconnect; the next list of volumes replaces the file.
func openSeen(st *state, log *slog.Logger) (*seen, error) {
	s := &seen{file: filepath.Join(st.dir, "seen.json"), log: log, uuids: map[string]string{}}
	var stored seenFile
	text, err := os.ReadFile(s.file)
	if err == nil {
		err = json.Unmarshal(text, &stored)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		log.Warn("list of seen volumes is unreadable, and will be rebuilt", "file", s.file, "err", err)
	case stored.Version != seenVersion:
		return nil, fmt.Errorf("%s has version %d, and this program reads version %d", s.file, stored.Version, seenVersion)
	default:
		maps.Copy(s.uuids, stored.UUIDs)
	}
	names, err := st.names()
	s.change(func(uuids map[string]string) {
		for _, name := range names {
			if rec, _ := st.load(name); rec != nil && uuids[name] == "" { // the sweep reports a damaged record
				uuids[name] = rec.UUID
			}
		}
	})
	return s, err
}

// all returns a copy of the set.
func (s *seen) all() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.uuids)
}

func (s *seen) uuid(name string) (uuid string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	uuid, ok = s.uuids[name]
	return uuid, ok
}

// forget removes a name from the seen volumes, unless the name now belongs to a volume with another uuid.
func (s *seen) forget(name, uuid string) {
	s.change(func(uuids map[string]string) {
		if uuids[name] == uuid {
			delete(uuids, name)
		}
	})
}

// change edits the set of seen volumes and saves it. A failed write is only logged, because it must not fail Docker's
// request; the next call repeats the write.
func (s *seen) change(edit func(uuids map[string]string)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := maps.Clone(s.uuids)
	edit(s.uuids)
	if !s.unsaved && maps.Equal(before, s.uuids) {
		return
	}
	text, err := json.Marshal(seenFile{seenVersion, s.uuids})
	if err == nil {
		err = atomicfile.Write(atomicfile.Host{}, s.file, text)
	}
	if err != nil && !s.unsaved {
		s.log.Warn("list of seen volumes is not saved", "file", s.file, "err", err)
	}
	s.unsaved = err != nil
}
