package datadir

import (
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal"
)

// SumsDir returns the directory of the images' checksums.
func SumsDir(data string) string { return filepath.Join(data, "sums") }

// NewSums returns the store of a data directory's checksums.
func NewSums(data string, files Files) *sums.Store { return sums.NewStore(files, SumsDir(data)) }

// Summed reports whether the volume's state was last stored by a release that keeps block checksums. If not, an older
// release may have changed the image without updating them.
func Summed(l *journal.Log) (bool, error) { return sealedUnder(l, keySummed) }

// ChangesDir returns the directory in which package changes tracks the changed blocks of each volume.
func ChangesDir(data string) string { return filepath.Join(data, "changes") }

// Tracked reports whether the volume's state was last stored by a release that tracks changed blocks (package changes).
// If not, an older release may have replaced the image by one with another history, unnoticed.
func Tracked(l *journal.Log) (bool, error) { return sealedUnder(l, keyTracked) }
