package stores

import (
	"cmp"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// Layout names the directories of a store.
type Layout struct {
	Dir string // holds sums/ and changes/
	// LogHome and SnapshotHome are the configured directories below which the logs and the old contents lie.
	LogHome, SnapshotHome string
	// LogDir and SnapshotDir are the directories of their journals. They differ if a faster disk has the logs.
	LogDir, SnapshotDir string
}

// storeFile is the content of store.json.
type storeFile struct {
	Log string `json:"log,omitempty"` // the directory below which the logs lie; "" for the disk itself
	// Stale is like Log, and names the half or old copy of the logs during a move. Otherwise it is nil.
	Stale *string `json:"stale,omitempty"`
}

func storeFilePath(diskPath, id string) string {
	return filepath.Join(disks.StoreDir(diskPath, id), disks.StoreFile)
}

// ReadLayout returns the layout of the store of the disk with that id, or fs.ErrNotExist if the disk has no store.
func ReadLayout(files datadir.Files, diskPath, id string) (Layout, error) {
	f, err := readStoreFile(files, diskPath, id)
	if err != nil {
		return Layout{}, err
	}
	return f.layout(diskPath, id), nil
}

func readStoreFile(files datadir.Files, diskPath, id string) (storeFile, error) {
	f, err := disks.ReadSealed[storeFile](files, storeFilePath(diskPath, id))
	if f == nil {
		return storeFile{}, cmp.Or(err, fmt.Errorf("read %s: %w", storeFilePath(diskPath, id), fs.ErrNotExist))
	}
	return *f, nil
}

func (f storeFile) layout(diskPath, id string) Layout {
	l := Layout{Dir: disks.StoreDir(diskPath, id), LogHome: diskPath, SnapshotHome: diskPath}
	if f.Log != "" {
		l.LogHome = f.Log
	}
	l.LogDir = datadir.JournalDir(disks.StoreDir(l.LogHome, id))
	l.SnapshotDir = datadir.JournalDir(l.Dir)
	return l
}
