package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const (
	module     = "github.com/blockrepl/blockrepl"
	repository = "../.."
)

// matchedText is an error matched as text. Tests may do that, to check the
// wording of messages.
var matchedText = regexp.MustCompile(`strings\.(Contains|HasPrefix|HasSuffix)\(err\.Error\(\)`)

// routePath finds the path of a call between servers. A second route with that path would silently replace the first.
var routePath = regexp.MustCompile(`Route\[.*\]\{Path: ("[^"]*")[,}]`)

func TestTidyFiles(t *testing.T) {
	routes := map[string]string{}
	looked := 0
	err := filepath.WalkDir(repository, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if name := d.Name(); name == ".git" || name == "bin" || name == "testdata" {
				return fs.SkipDir
			}
			return nil
		}
		switch filepath.Ext(path) {
		case ".go", ".md", ".toml", ".yaml", ".service", ".socket":
		default:
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		looked++
		if m := matchedText.Find(text); m != nil && !strings.HasSuffix(path, "_test.go") {
			t.Errorf("%s holds %q", path, m)
		}
		if filepath.Ext(path) == ".go" && !strings.HasSuffix(path, "_test.go") {
			checkConditions(t, path, text)
			for _, m := range routePath.FindAllStringSubmatch(string(text), -1) {
				if first, taken := routes[m[1]]; taken {
					t.Errorf("%s and %s both declare the route %s", first, path, m[1])
				}
				routes[m[1]] = path
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if looked < 20 {
		t.Errorf("looked at %d files, want all", looked)
	}
}
