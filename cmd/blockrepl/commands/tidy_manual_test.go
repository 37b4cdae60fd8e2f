package commands

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// manual returns the user-facing pages, whose commands, metrics, keys and messages are checked.
func manual(t *testing.T) []string {
	t.Helper()
	pages := []string{"README.md"}
	for _, pattern := range []string{"docs/*.md", "docs/*/*.md"} {
		found, err := fs.Glob(os.DirFS(repository), pattern)
		if err != nil || len(found) == 0 {
			t.Fatalf("found %d pages as %s, %v", len(found), pattern, err)
		}
		pages = append(pages, found...)
	}
	return pages
}

// developersPages returns the README.md files below the repository's root.
func developersPages(t *testing.T) (pages []string) {
	t.Helper()
	for _, pattern := range []string{"bench", "deploy", "deploy/*", "blockrepl", "blockrepl/*", "blockrepl/*/*"} {
		found, err := fs.Glob(os.DirFS(repository), pattern+"/README.md")
		if err != nil || len(found) == 0 {
			t.Fatalf("no README.md in %s: %v", pattern, err)
		}
		pages = append(pages, found...)
	}
	return pages
}

var (
	link    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading = regexp.MustCompile(`(?m)^#+ (.+)$`)
)

// anchors are the names by which links reach the headings of a page, as GitHub makes them.
func anchors(text string) []string {
	var names []string
	for _, m := range heading.FindAllStringSubmatch(text, -1) {
		plain := regexp.MustCompile(`[^\p{L}\p{N} _-]`).ReplaceAllString(strings.ToLower(m[1]), "")
		names = append(names, strings.ReplaceAll(plain, " ", "-"))
	}
	return names
}

func TestTidyPageLinksResolve(t *testing.T) {
	found := 0
	for _, doc := range slices.Concat(manual(t), developersPages(t), []string{"ARCHITECTURE.md", "CHANGES.md", ".github/CONTRIBUTING.md"}) {
		for _, m := range link.FindAllStringSubmatch(readDoc(t, doc), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			found++
			file, anchor, _ := strings.Cut(m[1], "#")
			target := doc
			if file != "" {
				target = path.Join(path.Dir(doc), file)
			}
			if _, err := os.Stat(filepath.Join(repository, target)); err != nil {
				t.Errorf("%s: link to %s: %v", doc, m[1], err)
			} else if anchor != "" && !slices.Contains(anchors(readDoc(t, target)), anchor) {
				t.Errorf("%s: link to %s: no such heading", doc, m[1])
			}
		}
	}
	if found < 40 {
		t.Errorf("found %d links, want more: does the test still read them?", found)
	}
}

// The manual's example configuration must be valid.
func TestTidyConfigurationInTheManualIsValid(t *testing.T) {
	_, text, found := strings.Cut(readDoc(t, "docs/setup.md"), "\n       cluster = ")
	if !found {
		t.Fatal("docs/setup.md has no configuration")
	}
	text, _, _ = strings.Cut("       cluster = "+text, "\n\n2. ")
	path := filepath.Join(t.TempDir(), "manual.toml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if code, out, errs := runHere(t, "check", "--offline", "--config", path); code != term.ExitOK || !strings.Contains(out, "3 servers, 1 volume") {
		t.Errorf("exit %d: %s%s\n%s", code, out, errs, text)
	}
}

func TestTidyPagesAreListedInTheReadme(t *testing.T) {
	readme := readDoc(t, "README.md")
	for _, doc := range manual(t)[1:] {
		if !strings.Contains(readme, "]("+doc+")") {
			t.Errorf("README.md has no link to %s", doc)
		}
	}
}

// A quoted word with an underscore is a key of the configuration or of the set command. On a page for programs, it may
// also be a field, a parameter or a cause of a resource.
func TestTidyPagesNameKeysThatExist(t *testing.T) {
	var keys []string
	for _, table := range [][]string{nil, {"nbd_tls"}, {"nbd_tls", "client"}, {"peer_tls"}, {"nbd_socket"}, {"limits"}, {"hook"}, {"archive"}, {"server"}, {"volume"}, {"disk"}} {
		keys = append(keys, config.Keys(table)...)
	}
	forPrograms := []string{"docs/platforms/api.md", "docs/backup/archive.md", "docs/security/projects.md", "docs/platforms/terraform.md"}
	source := readDoc(t, "deploy/terraform/kinds.go")
	for _, name := range []string{"archive_current", "archive_resource", "archive_setting", "cause", "client", "lifecycle", "project_resource",
		"share", "share_commands", "share_resource", "snapshot_resource", "volume_resource"} {
		source += readDoc(t, "blockrepl/client/"+name+".go")
	}
	found := 0
	for _, doc := range manual(t) {
		for _, m := range regexp.MustCompile("`\\[*([a-z]+(?:_[a-z]+)+)[^`]*`").FindAllStringSubmatch(readDoc(t, doc), -1) {
			if strings.HasPrefix(m[1], "blockrepl_") {
				continue // a metric
			}
			if slices.Contains(forPrograms, doc) && regexp.MustCompile(`["&]`+m[1]+`[",]`).MatchString(source) {
				continue
			}
			if found++; !slices.Contains(keys, m[1]) {
				t.Errorf("%s: no key %s", doc, m[1])
			}
		}
	}
	if found < 10 {
		t.Errorf("found %d keys, want more: does the test still read them?", found)
	}
}

// The reasons in the first column of the page's tables must occur in the source, so that operators can search
// for them.
func TestTidyOperationQuotesRealReasons(t *testing.T) {
	var source strings.Builder
	err := filepath.WalkDir(filepath.Join(repository, "blockrepl"), func(path string, d fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") || strings.Contains(path, "/sim/") {
			return err
		}
		text, err := os.ReadFile(path)
		source.Write(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	found, reasons := 0, false
	for line := range strings.Lines(readDoc(t, "docs/operation.md")) {
		cells := strings.Split(line, "|")
		if len(cells) < 3 {
			reasons = false
			continue
		}
		if first := strings.TrimSpace(cells[1]); first == "reason" {
			reasons = true
		}
		for _, m := range quoted.FindAllStringSubmatch(cells[1], -1) {
			if !reasons {
				continue
			}
			if found++; !strings.Contains(source.String(), m[1]) {
				t.Errorf("docs/operation.md: no server says %q", m[1])
			}
		}
	}
	if found < 15 {
		t.Errorf("found %d reasons, want more: does the test still read them?", found)
	}
}
