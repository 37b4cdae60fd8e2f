package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// edited returns the new content of each file that the overlay replaces or adds, by its path.
func edited(at places) (map[string]string, error) {
	files := map[string]string{
		filepath.Join(at.std, "runtime/replay.go"):               runtimeSource,
		filepath.Join(at.std, "internal/runtime/maps/replay.go"): mapsSource,
		filepath.Join(at.module, bubble, "inexact_test.go"):      bubbleSource,
	}
	for _, e := range edits {
		path := filepath.Join(at.std, e.file)
		text, ok := files[path]
		if !ok {
			b, err := os.ReadFile(path)
			if err != nil {
				return nil, misfit(at, err)
			}
			text = string(b)
		}
		text, err := e.apply(text)
		if err != nil {
			return nil, misfit(at, err)
		}
		files[path] = text
	}
	return files, nil
}

func misfit(at places, err error) error {
	return fmt.Errorf("%s does not take the edits: %w; adapt blockrepl/sim/replay/edits.go to it", at.version, err)
}

// apply returns text with the edit made. It fails unless e.old occurs exactly as often as expected, because an edit
// that misses would make runs differ now and then.
func (e edit) apply(text string) (string, error) {
	if n := strings.Count(text, e.old); n != e.times {
		return "", fmt.Errorf("%s has %q %d times, not %d", e.file, e.old, n, e.times)
	}
	return strings.ReplaceAll(text, e.old, e.new), nil
}

// include adds the files of another overlay.
func include(files map[string]string, name string) error {
	b, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	var overlay struct{ Replace map[string]string }
	if err := json.Unmarshal(b, &overlay); err != nil {
		return fmt.Errorf("overlay %s: %w", name, err)
	}
	for path, from := range overlay.Replace {
		text, err := os.ReadFile(from)
		if err != nil {
			return err
		}
		files[path] = string(text)
	}
	return nil
}

// writeOverlay writes the files to dir, and returns the argument of go's -overlay.
func writeOverlay(dir string, files map[string]string) (string, error) {
	var overlay struct{ Replace map[string]string }
	overlay.Replace = map[string]string{}
	for path, text := range files {
		name := filepath.Join(dir, fmt.Sprint(len(overlay.Replace), ".go"))
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			return "", err
		}
		overlay.Replace[path] = name
	}
	b, err := json.Marshal(overlay)
	if err != nil {
		return "", err
	}
	name := filepath.Join(dir, "overlay.json")
	return name, os.WriteFile(name, b, 0o600)
}
