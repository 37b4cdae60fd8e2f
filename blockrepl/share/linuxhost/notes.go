package linuxhost

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
	"golang.org/x/sys/unix"
)

// The run directory:
//
//	lock               locked by the process that uses the directory
//	arp_announce.LINK  the value that this setting of an interface had before the first share
//	SERIAL/note.json   what was begun for the share with this serial
//	SERIAL/export/     belongs to the share's kind
//	SERIAL/layer/      belongs to the Layer
//
// Nothing is synced, because a power cut also removes all that the notes describe.

const (
	noteName    = "note.json"
	noteVersion = 1
)

// ErrRunning means that another process uses the run directory.
var ErrRunning = errors.New("another gateway runs on this host")

// note says which steps may have begun for a share. It holds no secret.
type note struct {
	Version   int              `json:"version"`
	Volume    string           `json:"volume"` // for the log
	Kind      client.ShareKind `json:"kind"`
	BackendID string           `json:"backend_id"`         // of the NBD device
	Layered   bool             `json:"layered,omitempty"`  // Layer.Open
	Exported  bool             `json:"exported,omitempty"` // export.Kind.Start
	Place     *address.Place   `json:"place,omitempty"`    // of the floating address
}

func isSerial(text string) bool {
	_, err := hex.DecodeString(text)
	return err == nil && len(text) == 32
}

func lockRunDir(dir string) (*os.File, error) {
	if !filepath.IsAbs(dir) { // the notes hold paths below it
		return nil, fmt.Errorf("the run directory %q is not an absolute path", dir)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		lock.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			err = ErrRunning
		}
		return nil, fmt.Errorf("lock %s: %w", dir, err)
	}
	return lock, nil
}

// amendNote changes the share's note, and replaces its file in one step.
func (h *holding) amendNote(change func(*note)) error {
	change(&h.note)
	text, err := json.Marshal(h.note)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(h.dir, 0o700); err != nil {
		return err
	}
	path := filepath.Join(h.dir, noteName)
	if err := os.WriteFile(path+".new", append(text, '\n'), 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

func readNote(dir string) (n note, err error) {
	path := filepath.Join(dir, noteName)
	text, err := os.ReadFile(path)
	if err != nil {
		return n, err
	}
	if err := json.Unmarshal(text, &n); err != nil {
		return n, fmt.Errorf("read %s: %w; restart this host", path, err)
	}
	if n.Version != noteVersion {
		return n, fmt.Errorf("%s has version %d, and this program knows version %d; stop the share with the release that wrote it, or restart this host", path, n.Version, noteVersion)
	}
	return n, nil
}

// removeNotes removes the share's directory. The note goes last, so that a later process repeats a removal that has failed.
func (h *holding) removeNotes() error {
	if err := errors.Join(removeTree(h.exportDir()), removeTree(h.layerDir())); err != nil {
		return err
	}
	return removeTree(h.dir)
}

// removeTree is like os.RemoveAll, but it fails at a mount point, because the files below one are a user's.
func removeTree(path string) error {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW|unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return &fs.PathError{Op: "remove", Path: path, Err: err}
	case st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0:
		return fmt.Errorf("remove %s: something is still mounted there", path)
	case st.Mode&unix.S_IFMT == unix.S_IFDIR:
		entries, err := os.ReadDir(path)
		if err != nil {
			return err
		}
		for _, entry := range entries {
			if err := removeTree(filepath.Join(path, entry.Name())); err != nil {
				return err
			}
		}
	}
	return os.Remove(path)
}
