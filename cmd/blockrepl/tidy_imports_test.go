package main

import (
	"go/build"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// floors are the folders of the replicator, from the top. A package imports from its own floor and from those
// further down this list.
var floors = []string{"sim", "plugs", "front", "operation", "server", "cluster", "volume", "link", "report", "store", "base", "core", "client"}

// otherFloors has the packages whose floor is not their folder. The folder snapshot gathers one subject, so it spans
// three floors. Packages backoff, memory and parse import nothing, so the client may use them too. Package status
// asks the whole server and its plugs.
var otherFloors = map[string]string{
	"snapshot/pointintime": "volume", "snapshot/transfer": "volume", "snapshot": "store", "snapshot/schedule": "core",
	"report/status": "operation", "base/backoff": "client", "base/memory": "client", "base/parse": "client",
}

// features are the folders that stand beside the floors.
var features = []string{"blockrepl/backup", "blockrepl/share", "blockrepl/team"}

// floorOf returns a package's index in floors, or -1 for a package outside them.
func floorOf(name string) int {
	rest, ok := strings.CutPrefix(name, "blockrepl/")
	if !ok {
		return -1
	}
	floor, ok := otherFloors[rest]
	if !ok {
		floor, _, _ = strings.Cut(rest, "/")
	}
	return slices.Index(floors, floor)
}

func TestTidyPackagesHaveACommentAndAPlace(t *testing.T) {
	for name, p := range readPackages(t) {
		if len(p.GoFiles) == 0 {
			continue
		}
		if p.Doc == "" {
			t.Errorf("%s has no package comment", name)
		}
		if strings.HasPrefix(name, "blockrepl/") && floorOf(name) < 0 && !within(name, features...) {
			t.Errorf("%s is on no floor and in no feature: see blockrepl/doc.go", name)
		}
	}
}

func TestTidyImportsGoDown(t *testing.T) {
	forbid(t, "imports go down the floors", func(name, imported string) bool {
		switch {
		case within(imported, "cmd"):
			return !within(name, "cmd", "bench")
		case within(imported, "blockrepl/sim"):
			return !within(name, "blockrepl/sim", "bench")
		}
		return floorOf(imported) >= 0 && floorOf(imported) < floorOf(name)
	})
}

// isReplicator reports whether a package must know no feature. The server plugs the features in, the page shows them,
// and the simulators test them.
func isReplicator(name string) bool {
	return floorOf(name) >= 0 && !within(name, "blockrepl/plugs", "blockrepl/server", "blockrepl/front/admin/web", "blockrepl/sim")
}

func TestTidyReplicatorImportsNoFeature(t *testing.T) {
	forbid(t, "the replicator knows no feature", func(name, imported string) bool {
		return isReplicator(name) && within(imported, features...)
	})
}

// A package needs no import in order to use a service that the server returns.
func TestTidyReplicatorAsksTheServerForNoFeature(t *testing.T) {
	all := readPackages(t)
	source := func(name string) (text string) {
		for _, file := range all[name].GoFiles {
			content, err := os.ReadFile(filepath.Join(repository, name, file))
			if err != nil {
				t.Fatal(err)
			}
			text += string(content)
		}
		return text
	}
	var getters []string
	for _, m := range regexp.MustCompile(`\*Server\) (\w+)\(\) \*?(\w+)\.`).FindAllStringSubmatch(source("blockrepl/server"), -1) {
		if slices.ContainsFunc(features, func(feature string) bool { return all[feature+"/"+m[2]] != nil }) {
			getters = append(getters, m[1])
		}
	}
	if len(getters) == 0 {
		t.Fatal("found no method of the server that returns a feature's service")
	}
	call := regexp.MustCompile(`\b([sS]erver|srv|s)\.(` + strings.Join(getters, "|") + `)\(\)`)
	for name := range all {
		if !isReplicator(name) {
			continue
		}
		if found := call.FindString(source(name)); found != "" {
			t.Errorf("%s calls %s: give operation.Plug a hook instead", name, found)
		}
	}
}

func TestTidyDecisionsArePure(t *testing.T) {
	pure := []string{
		"blockrepl/core/access", "blockrepl/core/bucket", "blockrepl/core/directory", "blockrepl/core/repair",
		"blockrepl/core/replica", "blockrepl/core/roster", "blockrepl/report/overview", "blockrepl/share/election",
		"blockrepl/backup/backupmeta", "blockrepl/share/sharemeta",
	}
	impure := []string{"net", "os", "sync", "sync/atomic", "math/rand", "math/rand/v2", "crypto/rand", "syscall", "golang.org/x/sys/unix", "log/slog"}
	forbid(t, "decisions are pure", func(name, imported string) bool {
		return within(name, pure...) && slices.Contains(impure, imported)
	})
}

func TestTidyToolsParseNoCommandLine(t *testing.T) {
	forbid(t, "the commands parse for it", func(name, imported string) bool {
		return within(name, "cmd/blockrepl/setup", "cmd/blockrepl/authority", "blockrepl") &&
			within(imported, "github.com/urfave", "cmd/blockrepl/cmdline")
	})
}

func TestTidyOnlyTheJournalKnowsPebble(t *testing.T) {
	rigs := []string{"blockrepl/sim", "blockrepl/store/datadir/datadirtest", "blockrepl/store/disks/diskstest", "bench/floor"}
	forbid(t, "only the journal knows pebble", func(name, imported string) bool {
		return within(imported, "github.com/cockroachdb") && name != "journal" && !within(name, rigs...)
	})
}

// Other programs link the promised packages, and the yardstick bench/floor must not share our code.
func TestTidyPromisedPackagesStayLight(t *testing.T) {
	all := readPackages(t)
	for name, allowed := range map[string][]string{
		"nbd":              {"nbd/internal", "blockrepl/base/backoff", "blockrepl/base/memory"},
		"nbd/nbdclient":    {"nbd/internal"},
		"nbd/nbdtest":      {"nbd", "blockrepl/base/backoff", "blockrepl/base/memory"},
		"journal":          {"journal/record"},
		"journal/record":   {},
		"blockrepl/client": {"nbd/nbdclient", "nbd/internal", "blockrepl/base/backoff", "blockrepl/base/parse"},
		"bench/floor":      {},
	} {
		for linked, by := range all.linkedBy(t, name) {
			if !within(linked, allowed...) {
				t.Errorf("%s links %s, which %s imports", name, linked, by)
			}
		}
	}
}

func TestTidyDeployImportsNoCommand(t *testing.T) {
	for name, p := range readPackages(t) {
		for _, imported := range slices.Concat(p.Imports, p.TestImports, p.XTestImports) {
			if within(name, "deploy") && within(imported, module+"/cmd") {
				t.Errorf("%s or its tests import %s", name, imported)
			}
		}
	}
}

func TestTidyDriverLinksNoServer(t *testing.T) {
	all := readPackages(t)
	for _, name := range []string{"deploy/csi", "deploy/csi/agent"} {
		for linked, by := range all.linkedBy(t, name) {
			if linked == "journal" || within(linked, "blockrepl/server", "blockrepl/cluster", "blockrepl/volume", "blockrepl/link", "blockrepl/store") {
				t.Errorf("%s links %s, which %s imports", name, linked, by)
			}
		}
	}
}

// forbid reports each import outside tests that breaks a rule. Our packages are named by their folders.
func forbid(t *testing.T, rule string, breaks func(name, imported string) bool) {
	t.Helper()
	for name, p := range readPackages(t) {
		for _, path := range p.Imports {
			imported := strings.TrimPrefix(path, module+"/")
			if breaks(name, imported) {
				t.Errorf("%s imports %s: %s", name, imported, rule)
			}
		}
	}
}

// within reports whether a package is one of the folders or lies below one.
func within(name string, folders ...string) bool {
	return slices.ContainsFunc(folders, func(folder string) bool { return strings.HasPrefix(name+"/", folder+"/") })
}

// packages holds the packages of all modules of the repository, by folder.
type packages map[string]*build.Package

// linkedBy returns our packages that root imports, directly or not, each with one of its importers.
func (all packages) linkedBy(t *testing.T, root string) map[string]string {
	t.Helper()
	linked := map[string]string{}
	for queue := []string{root}; len(queue) > 0; queue = queue[1:] {
		p := all[queue[0]]
		if p == nil {
			t.Fatalf("found no package %s", queue[0])
		}
		for _, path := range p.Imports {
			name, ours := strings.CutPrefix(path, module+"/")
			if ours && linked[name] == "" {
				linked[name] = queue[0]
				queue = append(queue, name)
			}
		}
	}
	return linked
}

func readPackages(t *testing.T) packages {
	t.Helper()
	all := packages{}
	err := fs.WalkDir(os.DirFS(repository), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || !d.IsDir() || name == ".":
			return err
		case d.Name() == "bin" || d.Name() == "testdata" || strings.HasPrefix(d.Name(), "."):
			return fs.SkipDir
		}
		p, err := build.ImportDir(filepath.Join(repository, name), 0)
		if _, empty := err.(*build.NoGoError); empty {
			return nil
		}
		all[name] = p
		return err
	})
	if err != nil || len(all) < 100 {
		t.Fatalf("found %d packages, want all: %v", len(all), err)
	}
	return all
}
