// Doctables writes the manual's tables of metrics and events, and the figures in its table of limits. Type this in the
// repository's root:
//
//	go run ./cmd/blockrepl/doctables
//
// It reads the source and does not import it, because many limits are not exported, and because a server sends many
// metrics only in certain states.
package main

import (
	"fmt"
	"io/fs"
	"log"
	"os"
	"strings"
)

// An update returns a page's text, with one table as the source in repository has it.
type update func(repository fs.FS, text string) (string, error)

var tables = []struct {
	page   string
	update update
}{
	{"docs/reference/metrics.md", updateMetrics},
	{"docs/reference/events.md", updateEvents},
	{"docs/limits.md", updateLimits},
}

func main() {
	log.SetFlags(0)
	for _, t := range tables {
		if err := rewrite(t.page, t.update); err != nil {
			log.Fatalf("update %s: %v", t.page, err)
		}
	}
}

func rewrite(page string, update update) error {
	old, err := os.ReadFile(page)
	if err != nil {
		return err
	}
	text, err := update(os.DirFS("."), string(old))
	if err != nil {
		return err
	}
	return os.WriteFile(page, []byte(text), 0o644)
}

// replaceRows replaces the rows of the table whose first line is header.
func replaceRows(text, header string, rows []string) (string, error) {
	before, rest, found := strings.Cut(text, header)
	if !found {
		return "", fmt.Errorf("no table begins with %q", header)
	}
	_, after, _ := strings.Cut(rest, "\n\n")
	rule := strings.Repeat("|---", strings.Count(header, "|")-1) + "|\n"
	return before + header + rule + strings.Join(rows, "") + "\n" + after, nil
}

func row(cells ...string) string {
	line := "|"
	for _, cell := range cells {
		line += " " + strings.ReplaceAll(cell, "|", `\|`) + " |"
	}
	return line + "\n"
}
