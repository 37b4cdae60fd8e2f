package docker

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
)

// The state directory:
//
//	id                  distinguishes hosts with the same name
//	seen.json           the volumes that this host has seen
//	volumes/NAME.json   a record
//	mounts/NAME         the mount point
const (
	idLength      = 6
	recordVersion = 1
)

// record is the saved state of this host's mount of one volume. Invariant: it exists for as long as the host may own
// the volume.
type record struct {
	Version int    `json:"version"`
	UUID    string `json:"uuid"`
	Client  string `json:"client"` // the name under which the device is attached; "" until the host owns the volume
	// Users counts the mounts for each of Docker's IDs. `docker cp` repeats the ID of a running container.
	Users map[string]int `json:"users"`
	// Lost is set when the volume was taken from this host, or was rolled back while mounted. The device must then
	// never be reconnected.
	Lost bool `json:"lost,omitempty"`
}

// state is the open state directory, which one process uses at a time.
type state struct {
	dir  string
	id   string
	lock *os.File
	// writing is held while a record file changes. The volume's own lock is not enough, because Unmount removes users
	// without taking it.
	writing sync.Mutex
}

func openState(dir string) (*state, error) {
	if err := os.MkdirAll(filepath.Join(dir, "volumes"), 0o700); err != nil {
		return nil, err
	}
	lock, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	s := &state{dir: dir, lock: lock}
	if err = unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		err = fmt.Errorf("another plugin uses %s: %w", dir, err)
	} else {
		s.id, err = readID(filepath.Join(dir, "id"))
	}
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return s, nil
}

func (s *state) close() { s.lock.Close() }

// readID returns the id in a file, which it creates on first use.
func readID(path string) (string, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		text = []byte(strings.ToLower(rand.Text()[:idLength]) + "\n")
		err = atomicfile.Write(atomicfile.Host{}, path, text)
	}
	id := strings.TrimSpace(string(text))
	if err == nil && (len(id) != idLength || checkName(id) != nil) {
		err = fmt.Errorf("%s is damaged: want %d letters or digits", path, idLength)
	}
	return id, err
}

func (s *state) mountPoint(name string) string { return filepath.Join(s.dir, "mounts", name) }

// dataDir returns the directory that containers see. It is a subdirectory of the file system's root, because programs
// such as PostgreSQL refuse a directory that contains lost+found.
func (s *state) dataDir(name string) string { return filepath.Join(s.mountPoint(name), "data") }

func (s *state) file(name string) string { return filepath.Join(s.dir, "volumes", name+".json") }

// names returns the volumes whose mount state (record) is saved in the state directory, which are those that this host
// may have mounted.
func (s *state) names() (names []string, err error) {
	files, err := os.ReadDir(filepath.Join(s.dir, "volumes"))
	for _, f := range files {
		if name, ok := strings.CutSuffix(f.Name(), ".json"); ok {
			names = append(names, name)
		}
	}
	return names, err
}

// load returns a volume's record, or nil if there is none.
func (s *state) load(name string) (*record, error) {
	text, err := os.ReadFile(s.file(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	r := new(record)
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", s.file(name), err)
	}
	if r.Version != recordVersion {
		return nil, fmt.Errorf("%s has version %d, and this program reads version %d", s.file(name), r.Version, recordVersion)
	}
	if r.Users == nil {
		r.Users = map[string]int{}
	}
	return r, nil
}

// save replaces a volume's record, users included.
func (s *state) save(name string, r *record) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	return s.saveLocked(name, r)
}

// update edits a volume's record, if there is one.
func (s *state) update(name string, edit func(*record)) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	r, err := s.load(name)
	if err != nil || r == nil {
		return err
	}
	edit(r)
	return s.saveLocked(name, r)
}

func (s *state) saveLocked(name string, r *record) error {
	r.Version = recordVersion
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return atomicfile.Write(atomicfile.Host{}, s.file(name), text)
}

// forget removes a volume's record and its empty mount point.
func (s *state) forget(name string) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if err := os.Remove(s.mountPoint(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Remove(s.file(name))
}
