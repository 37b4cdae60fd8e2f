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

// Summed reports whether the volume's state was last stored by a version that keeps checksums. Any other has
// changed the image without them.
func Summed(l *journal.Log) (bool, error) { return sealedUnder(l, keySummed) }

// ChangesDir returns the directory of the records of changes.
func ChangesDir(data string) string { return filepath.Join(data, "changes") }

// Tracked reports whether the volume's state was last stored by a version that keeps a record of changes. Any other may
// have replaced the image by that of another history.
func Tracked(l *journal.Log) (bool, error) { return sealedUnder(l, keyTracked) }
