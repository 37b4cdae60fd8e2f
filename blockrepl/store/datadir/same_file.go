package datadir

import (
	"os"
	"path/filepath"
)

// SameFile reports whether two paths are equal, or lead to the same file.
func SameFile(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return filepath.Clean(a) == filepath.Clean(b) || errX == nil && errY == nil && os.SameFile(x, y)
}
