package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Bug: two recipes had no token, so an old QEMU could reconnect and overwrite its successor. Only on a unix socket does
// the server supply one.
func TestTidyRecipesOfQEMUHaveASocketOrAToken(t *testing.T) {
	recipe := regexp.MustCompile(`(?s:<source protocol='nbd'.*?</source>)|driver=nbd.*|"driver":"nbd".*`)
	found := 0
	for _, pattern := range []string{"README.md", "docs/*.md", "docs/*/*.md", "deploy/examples/*"} {
		paths, _ := filepath.Glob(filepath.Join(repository, pattern)) // the pattern is valid
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			for _, disk := range recipe.FindAllString(string(text), -1) {
				found++
				if !strings.Contains(disk, "unix") && !strings.Contains(disk, "token=") {
					t.Errorf("%s: this disk has neither a unix socket nor a token: %s", path, disk)
				}
			}
		}
	}
	if found == 0 {
		t.Error("found no recipe")
	}
}
