package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Following one of these hints literally destroyed a mounted file system.
func TestNoTextDetachesADeviceThatMayBeInUse(t *testing.T) {
	forced := regexp.MustCompile(`(nbd-client|qemu-nbd) +(-d|--disconnect)\b|umount +(-l|-f|--lazy|--force)\b|dmsetup +remove|wipefs`)
	looked := 0
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (strings.HasPrefix(d.Name(), ".") && path != "../.." || d.Name() == "testdata" || d.Name() == "bin"):
			return filepath.SkipDir
		case d.IsDir(), strings.HasSuffix(path, "_test.go"):
			return nil
		case !regexp.MustCompile(`\.(go|md|service|html|js|toml|yml|sh|rules)$`).MatchString(path):
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		looked++
		for i, line := range strings.Split(string(text), "\n") {
			if forced.MatchString(line) {
				t.Errorf("%s:%d: %s", path, i+1, line)
			}
		}
		return nil
	})
	if err != nil || looked < 100 {
		t.Error(fmt.Errorf("looked at %d files: %w", looked, err))
	}
}
