package commands

import (
	"bytes"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const repository = "../../.."

func TestTidyDocumentsNameCommandsAndOptionsThatExist(t *testing.T) {
	app := newApp(&bytes.Buffer{}, &bytes.Buffer{})
	found := 0
	for _, doc := range manual(t) {
		for _, line := range codeLines(readDoc(t, doc)) {
			words := strings.Fields(line)
			for i, w := range words {
				if strings.Trim(w, "`(") != "blockrepl" || i+1 == len(words) || i > 0 && !slices.Contains([]string{"&&", "|", "--"}, words[i-1]) {
					continue
				}
				if words[i+1] == "=" {
					continue // an assignment in a Terraform configuration
				}
				found++
				var typed []string
				for _, word := range words[i+1:] {
					typed = append(typed, strings.Trim(word, "`).,"))
				}
				l := parseLine(app.Commands, typed)
				c := l.command
				if c == nil {
					t.Errorf("%s: no command in %q", doc, line)
					continue
				}
				for _, option := range l.words {
					if option == "#" || option == "&&" || option == "|" {
						break
					}
					name, isOption := strings.CutPrefix(strings.Trim(option, "`)."), "--")
					if name, _, _ = strings.Cut(name, "="); isOption && name != "" && name != "help" && !hasFlag(c.Flags, name) {
						t.Errorf("%s: %s has no option --%s: %q", doc, c.Name, name, line)
					}
				}
			}
		}
	}
	if found < 50 {
		t.Errorf("found %d commands, want more: does the test still read them?", found)
	}
}

// codeLines returns the indented lines and the back-quoted commands.
func codeLines(text string) []string {
	var lines []string
	for _, line := range strings.Split(text, "\n") {
		if strings.HasPrefix(line, "    ") {
			lines = append(lines, line)
			continue
		}
		for i, part := range strings.Split(line, "`") {
			if i%2 == 1 && strings.HasPrefix(part, "blockrepl ") {
				lines = append(lines, part)
			}
		}
	}
	return lines
}

func TestTidyExamplesAreValid(t *testing.T) {
	paths, err := filepath.Glob(filepath.Join(repository, "deploy/examples/*.toml"))
	if err != nil || len(paths) < 4 {
		t.Fatalf("found %d examples, %v", len(paths), err)
	}
	for _, path := range paths {
		if code, _, errs := runHere(t, "check", "--offline", "--config", path); code != 0 {
			t.Errorf("%s: exit %d: %s", path, code, errs)
		}
	}
	three := filepath.Join(repository, "deploy/examples/three-")
	if code, _, errs := runHere(t, "check", three+"a.toml", three+"b.toml", three+"c.toml"); code != 0 {
		t.Errorf("the three together: exit %d: %s", code, errs)
	}
}
