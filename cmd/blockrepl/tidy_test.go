package main

import (
	"bytes"
	"encoding/json"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	module     = "github.com/blockrepl/blockrepl"
	repository = "../.."
)

// layers is the house plan: which of our packages each may import. Tests may
// import their own helpers besides.
var layers = map[string][]string{
	"nbd":                           {"nbd/internal/"},
	"nbd/nbdclient":                 {"nbd/internal/proto"}, // programs that only open a volume link it
	"nbd/":                          {"nbd", "nbd/"},
	"journal/record":                {},
	"journal":                       {"journal/record"},
	"blockrepl/core/replica":        {"journal/record", "blockrepl/core/replica/", "blockrepl/core/roster", "blockrepl/core/wire"},                                                         // wire: the messages, which are plain structs
	"blockrepl/report/explain":      {"journal/record", "blockrepl/base/units", "blockrepl/core/replica", "blockrepl/core/replica/health", "blockrepl/core/roster", "blockrepl/core/wire"}, // replica's findings in English
	"blockrepl/core/roster":         {"journal/record"},
	"blockrepl/store/image":         {"journal/record", "blockrepl/base/atomicfile", "blockrepl/core/repair", "blockrepl/store/sums"},
	"blockrepl/store/relocate":      {"journal/record", "blockrepl/client", "blockrepl/core/placement", "blockrepl/store/image", "blockrepl/store/reservation"},
	"blockrepl/store/staging":       {"journal/record", "blockrepl/store/image", "blockrepl/snapshot", "blockrepl/store/sums"},
	"blockrepl/store/sums":          {"journal/record", "blockrepl/base/atomicfile"},
	"blockrepl/store/changes":       {"journal/record", "blockrepl/base/atomicfile", "blockrepl/store/sums"},
	"blockrepl/core/wire":           {"journal/record", "blockrepl/core/roster"},
	"blockrepl/base/clock":          {"blockrepl/core/replica"},
	"blockrepl/base/pending":        {},
	"blockrepl/link/resync":         {"journal", "journal/record", "blockrepl/client", "blockrepl/core/replica", "blockrepl/core/replica/saved", "blockrepl/store/changes", "blockrepl/store/image", "blockrepl/base/pending", "blockrepl/core/wire", "blockrepl/core/repair"},
	"blockrepl/front/admin":         {"journal", "journal/record", "blockrepl/"},
	"blockrepl/front/admin/web":     {"journal/record", "blockrepl/link/relay", "blockrepl/client", "blockrepl/snapshot/schedule", "blockrepl/base/option", "blockrepl/base/units", "blockrepl/report/capacity", "blockrepl/report/concern", "blockrepl/backup/restorewatch", "blockrepl/share/sharetext"},
	"blockrepl/base/serial":         {},
	"blockrepl/base/option":         {"blockrepl/client", "blockrepl/base/units", "blockrepl/core/placement", "blockrepl/core/roster", "blockrepl/snapshot/schedule"}, // the CSI driver imports it
	"blockrepl/base/plain":          {},
	"blockrepl/base/pod":            {},
	"blockrepl/base/units":          {"blockrepl/core/sizes"},
	"blockrepl/client":              {"nbd/nbdclient"},                           // other programs import it, so it has no server code
	"blockrepl":                     {},                                          // only the map of the floors
	"blockrepl/server":              {"journal", "journal/", "blockrepl/"},       // but for those that import it, which the compiler sees to
	"blockrepl/volume":              {"journal", "journal/record", "blockrepl/"}, // from the floors below
	"blockrepl/cluster/storage":     {"journal/record", "blockrepl/"},
	"blockrepl/cluster/creation":    {"journal/record", "blockrepl/"},
	"blockrepl/store/datadir":       {"blockrepl/core/terms", "journal", "journal/record", "blockrepl/store/changes", "blockrepl/store/sums", "blockrepl/snapshot", "blockrepl/core/replica/saved", "blockrepl/core/replica/writers", "blockrepl/core/roster", "blockrepl/core/wire", "blockrepl/base/atomicfile"},
	"blockrepl/store/space":         {"blockrepl/store/reclaim", "journal", "journal/record", "blockrepl/store/image", "blockrepl/store/lvm", "blockrepl/core/replica", "blockrepl/core/wire"},
	"blockrepl/store/apply":         {"journal", "journal/record", "blockrepl/store/changes", "blockrepl/store/sums", "blockrepl/store/datadir", "blockrepl/store/image", "blockrepl/snapshot", "blockrepl/core/replica", "blockrepl/core/replica/saved", "blockrepl/core/replica/writers", "blockrepl/store/space"},
	"blockrepl/snapshot":            {"blockrepl/store/reclaim", "journal", "journal/record", "blockrepl/store/image", "blockrepl/core/replica/writers"},
	"blockrepl/base/loglimit":       {"blockrepl/core/replica"},
	"blockrepl/cluster/balance":     {"journal/record", "blockrepl/core/directory", "blockrepl/client"},
	"blockrepl/report/hook":         {"blockrepl/client", "blockrepl/base/loglimit"},
	"blockrepl/report/events":       {"blockrepl/report/explain", "blockrepl/core/replica/health", "journal/record", "blockrepl/client", "blockrepl/store/datadir", "blockrepl/core/replica", "blockrepl/core/replica/saved", "blockrepl/core/roster", "blockrepl/base/loglimit", "blockrepl/core/wire", "blockrepl/base/units"},
	"blockrepl/link/peer":           {"journal/record", "blockrepl/core/replica", "blockrepl/base/loglimit", "blockrepl/core/wire"},
	"blockrepl/front/door":          {"blockrepl/link/relay", "nbd", "journal/record", "blockrepl/server", "blockrepl/volume", "blockrepl/client", "blockrepl/core/replica/epochs", "blockrepl/core/replica/writers"},
	"blockrepl/backup/browse":       {"nbd", "journal/record", "blockrepl/"},
	"blockrepl/front/bench":         {"journal/record", "blockrepl/"},
	"blockrepl/front/populate":      {"journal/record", "blockrepl/"},
	"blockrepl/backup/standby":      {"journal/record", "blockrepl/"},
	"blockrepl/backup/restorejob":   {"journal/record", "blockrepl/"},
	"blockrepl/backup/restorewatch": {"blockrepl/client", "blockrepl/base/units"}, // the CSI driver imports it
	"blockrepl/front/recovery":      {"journal/record", "blockrepl/"},
	"blockrepl/front/group":         {"journal/record", "blockrepl/"},
	"blockrepl/link/relay":          {"journal/record", "blockrepl/client", "blockrepl/link/peer", "blockrepl/base/pending", "blockrepl/core/replica", "blockrepl/core/wire"},
	"blockrepl/base/pacer":          {"journal/record"},
	"blockrepl/link/peer/":          {},
	"blockrepl/sim/":                {"journal", "journal/record", "blockrepl/"},
	"blockrepl/sim":                 {"journal", "journal/record", "blockrepl/"},
	"cmd/blockrepl/e2e":             {"blockrepl/server", "blockrepl/volume", "blockrepl/client", "journal", "journal/record", "nbd/"},
	"bench":                         {"nbd", "nbd/", "journal", "journal/", "blockrepl/", "cmd/"},
	"bench/floor":                   {}, // a yardstick must not share our code
	"deploy":                        {},

	"blockrepl/core/replica/":              {"journal/record", "blockrepl/core/replica/", "blockrepl/core/roster", "blockrepl/core/wire"}, // parts of replica that need no volume, nor replica itself
	"blockrepl/store/reclaim":              {},
	"blockrepl/base/jobs":                  {"blockrepl/client"},
	"blockrepl/base/backoff":               {},
	"blockrepl/core/access":                {"blockrepl/client"},
	"blockrepl/core/bucket":                {},
	"blockrepl/link/throttle":              {"journal/record", "blockrepl/client", "blockrepl/core/"},
	"blockrepl/core/stamps":                {},
	"blockrepl/core/terms":                 {"journal/record"},
	"blockrepl/snapshot/schedule":          {},
	"blockrepl/core/directory":             {"blockrepl/core/terms", "journal/record", "blockrepl/core/roster", "blockrepl/client", "blockrepl/core/sizes"},
	"blockrepl/cluster/dirsync":            {"blockrepl/link/relay", "journal/record", "blockrepl/base/atomicfile", "blockrepl/core/directory", "blockrepl/store/datadir"},
	"blockrepl/cluster/membership":         {"blockrepl/volume", "blockrepl/core/replica", "blockrepl/link/relay", "journal/record", "blockrepl/client", "blockrepl/base/units", "blockrepl/cluster/dirsync", "blockrepl/core/directory", "blockrepl/core/roster", "blockrepl/link/peer", "blockrepl/store/datadir"},
	"blockrepl/core/repair":                {"journal/record"},
	"blockrepl/link/scrub":                 {"blockrepl/link/relay", "journal/record", "blockrepl/client", "blockrepl/base/pending", "blockrepl/core/", "blockrepl/store/image", "blockrepl/store/sums"},
	"blockrepl/core/placement":             {"blockrepl/core/sizes"},
	"blockrepl/core/sizes":                 {},
	"blockrepl/base/atomicfile":            {},
	"blockrepl/store/leftover":             {"journal/record", "blockrepl/client"},
	"blockrepl/store/disks":                {"journal/record", "blockrepl/client", "blockrepl/store/leftover", "blockrepl/base/atomicfile", "blockrepl/base/pod", "blockrepl/base/units", "blockrepl/core/placement", "blockrepl/store/datadir", "blockrepl/store/image", "blockrepl/store/lvm", "blockrepl/store/reservation"},
	"blockrepl/store/disks/diskstest":      {"blockrepl/store/"},
	"blockrepl/store/lvm":                  {"blockrepl/store/image"},
	"blockrepl/backup/destination":         {"journal/record", "blockrepl/"},
	"blockrepl/cluster/follow":             {"blockrepl/volume", "blockrepl/cluster/heal", "blockrepl/link/relay", "journal/record", "blockrepl/core/"},
	"blockrepl/cluster/heal":               {"blockrepl/volume", "blockrepl/core/directory", "blockrepl/link/relay", "journal/record", "blockrepl/client", "blockrepl/store/datadir", "blockrepl/store/relocate", "blockrepl/cluster/lifecycle", "blockrepl/core/placement", "blockrepl/core/replica", "blockrepl/core/replica/health", "blockrepl/core/roster", "blockrepl/store/reservation"},
	"blockrepl/cluster/lifecycle":          {"blockrepl/core/terms", "blockrepl/client", "blockrepl/core/wire", "blockrepl/volume", "blockrepl/link/relay", "blockrepl/core/replica", "blockrepl/store/leftover", "journal/record", "blockrepl/core/placement", "blockrepl/store/datadir", "blockrepl/store/disks", "blockrepl/store/lvm", "blockrepl/core/roster", "blockrepl/core/directory", "blockrepl/cluster/dirsync"},
	"blockrepl/backup/uploader":            {"journal", "journal/record", "blockrepl/base/option", "blockrepl/base/units", "blockrepl/client", "blockrepl/core/", "blockrepl/link/resync", "blockrepl/store/apply", "blockrepl/backup/archive", "blockrepl/store/changes", "blockrepl/store/image", "blockrepl/store/sums", "blockrepl/snapshot", "blockrepl/snapshot/pointintime"},
	"blockrepl/cluster/trust":              {"blockrepl/link/relay", "journal/record", "blockrepl/client", "blockrepl/base/serial", "blockrepl/core/directory"},
	"blockrepl/report/capacity":            {"blockrepl/core/sizes", "blockrepl/client", "blockrepl/base/units", "blockrepl/core/placement"}, // the CSI driver imports it
	"blockrepl/team/audit":                 {"journal/record", "blockrepl/client", "blockrepl/core/directory", "blockrepl/store/datadir"},
	"blockrepl/report/concern":             {"blockrepl/client"},
	"blockrepl/report/usage":               {"journal/record", "blockrepl/client", "blockrepl/base/atomicfile", "blockrepl/report/capacity", "blockrepl/store/datadir"},
	"blockrepl/team/tenancy":               {"journal/record", "blockrepl/client", "blockrepl/base/", "blockrepl/core/", "blockrepl/cluster/dirsync", "blockrepl/link/relay", "blockrepl/store/datadir", "blockrepl/volume"},
	"blockrepl/cluster/overcommit":         {"blockrepl/base/clock", "blockrepl/client", "blockrepl/link/relay", "journal/record", "blockrepl/base/pod", "blockrepl/base/units", "blockrepl/core/placement", "blockrepl/report/capacity", "blockrepl/store/reservation"},
	"blockrepl/store/reservation":          {"blockrepl/core/replica", "journal/record", "blockrepl/core/placement"},
	"blockrepl/base/container":             {},
	"blockrepl/base/logmerge":              {},
	"blockrepl/report/timing":              {"journal/record", "blockrepl/core/"},
	"blockrepl/store/sums/sumstest":        {"blockrepl/store/sums"},
	"blockrepl/backup/archive/archivetest": {"blockrepl/base/clock", "blockrepl/backup/archive"},
	"blockrepl/store/datadir/datadirtest":  {"blockrepl/store/datadir", "blockrepl/store/image"},
	"blockrepl/snapshot/transfer":          {"journal/record", "blockrepl/client", "blockrepl/base/", "blockrepl/core/", "blockrepl/link/relay", "blockrepl/link/resync", "blockrepl/store/apply", "blockrepl/snapshot", "blockrepl/store/reservation"},
	"blockrepl/snapshot/pointintime":       {"blockrepl/snapshot/schedule", "blockrepl/store/changes", "blockrepl/store/reclaim", "journal", "journal/record", "blockrepl/client", "blockrepl/core/", "blockrepl/link/relay", "blockrepl/store/apply", "blockrepl/store/image", "blockrepl/snapshot"},
	"blockrepl/backup/archive":             {"journal/record", "blockrepl/client", "blockrepl/core/replica/epochs", "blockrepl/core/replica/writers", "blockrepl/core/roster", "blockrepl/core/stamps", "blockrepl/core/terms", "blockrepl/core/wire", "blockrepl/base/atomicfile", "blockrepl/store/sums"}, // knows no server: a program can read archives with it
	"blockrepl/report/overview":            {"journal/record", "blockrepl/client", "blockrepl/report/explain"},                                                                                                                                                                                              // merges the servers' reports

	"cmd/blockrepl":          {"cmd/blockrepl/commands"},
	"cmd/blockrepl/commands": {"journal", "journal/record", "blockrepl/", "blockrepl/front/attach", "blockrepl/base/cert", "cmd/blockrepl/config", "cmd/blockrepl/daemon", "cmd/blockrepl/docker", "cmd/blockrepl/importer", "cmd/blockrepl/localpage", "cmd/blockrepl/redact", "blockrepl/share/linuxhost", "blockrepl/share/linuxhost/", "blockrepl/base/term"},
	"cmd/blockrepl/daemon":   {"nbd", "journal/record", "blockrepl/", "blockrepl/base/cert", "cmd/blockrepl/config", "cmd/blockrepl/limited", "cmd/blockrepl/loopback", "blockrepl/base/term"},
	"cmd/blockrepl/config":   {"cmd/blockrepl/loopback", "journal", "journal/record", "blockrepl/", "blockrepl/base/cert", "blockrepl/base/term"},
	"blockrepl/front/attach": {"nbd", "nbd/nbdclient", "blockrepl/client", "blockrepl/base/term", "blockrepl/base/units"},
	"cmd/blockrepl/docker":   {"nbd/nbdclient", "blockrepl/client", "blockrepl/base/option", "blockrepl/base/units", "blockrepl/front/attach", "cmd/blockrepl/config", "blockrepl/base/term", "blockrepl/base/atomicfile"},
	"blockrepl/base/cert":    {"blockrepl/client", "blockrepl/base/atomicfile", "blockrepl/base/serial", "blockrepl/base/term"},
	"cmd/blockrepl/importer": {"nbd/nbdclient", "journal/record", "blockrepl/client", "blockrepl/base/", "blockrepl/base/term"},
	"blockrepl/base/term":    {"blockrepl/base/units"},

	"blockrepl/share/election": {"blockrepl/client"},
	"blockrepl/share/arbiter":  {"journal/record", "blockrepl/client", "blockrepl/core/", "blockrepl/cluster/dirsync", "blockrepl/cluster/membership", "blockrepl/link/relay", "blockrepl/volume"},

	"blockrepl/share/sharespec":  {"blockrepl/client"},
	"blockrepl/share/sharetext":  {"blockrepl/client"},
	"blockrepl/share/provision":  {"journal/record", "blockrepl/client", "blockrepl/base/", "blockrepl/core/", "blockrepl/cluster/dirsync", "blockrepl/link/relay", "blockrepl/share/sharetext", "blockrepl/volume"},
	"blockrepl/share/gateway":    {"blockrepl/client", "blockrepl/share/election"},                                                                                     // the CSI driver imports it
	"blockrepl/share/linuxhost":  {"blockrepl/client", "blockrepl/share/sharespec", "blockrepl/share/gateway", "blockrepl/front/attach", "blockrepl/share/linuxhost/"}, // the CSI driver imports it
	"blockrepl/share/linuxhost/": {"blockrepl/client", "blockrepl/base/", "blockrepl/share/sharespec", "blockrepl/share/gateway", "blockrepl/share/linuxhost/"},

	"blockrepl/sim/guesttest": {},

	"cmd/blockrepl/loopback":  {},
	"cmd/blockrepl/localpage": {"cmd/blockrepl/loopback"},
	"cmd/blockrepl/redact":    {"blockrepl/base/option", "cmd/blockrepl/config"},
	"cmd/blockrepl/limited":   {"nbd", "journal/record", "blockrepl/client", "blockrepl/base/", "blockrepl/core/directory", "blockrepl/front/door", "blockrepl/base/cert"},
	"blockrepl/sim/cmdtest":   {"journal/record", "blockrepl/", "blockrepl/base/cert"},
}

// common lists the packages that any other may import, as far as the floors allow. Package backoff
// imports nothing, so the client may use it too.
var common = []string{"blockrepl/base/clock", "blockrepl/base/jobs", "blockrepl/base/pacer", "blockrepl/base/backoff", "blockrepl/base/plain", "blockrepl/core/access"}

// floors are the folders of blockrepl, from the top. A package imports from its own floor and from those
// further down this list.
var floors = []string{"sim", "front", "server", "cluster", "volume", "link", "report", "store", "base", "core", "client"}

// snapshotFloors gives each package of the folder snapshot its floor. That folder gathers one subject, so it spans three floors.
var snapshotFloors = map[string]string{"snapshot/pointintime": "volume", "snapshot/transfer": "volume", "snapshot": "store", "snapshot/schedule": "core"}

// floorOf returns a package's index in floors, or -1 for a package outside them.
func floorOf(name string) int {
	rest, ok := strings.CutPrefix(name, "blockrepl/")
	if !ok {
		return -1
	}
	floor, ok := snapshotFloors[rest]
	if !ok {
		floor, _, _ = strings.Cut(rest, "/")
	}
	return slices.Index(floors, floor)
}

// pebbleUsers are the packages that may know pebble.
var pebbleUsers = map[string]bool{"journal": true, "blockrepl/sim": true, "blockrepl/sim/servertest": true, "blockrepl/store/datadir/datadirtest": true, "blockrepl/store/disks/diskstest": true, "bench/floor": true, "blockrepl/sim/cmdtest": true}

// impure lists the packages that a package of pure decisions must not import.
var impure = map[string]bool{"net": true, "os": true, "sync": true, "sync/atomic": true, "math/rand": true, "math/rand/v2": true,
	"crypto/rand": true, "syscall": true, "golang.org/x/sys/unix": true, "log/slog": true}

type goPackage struct {
	ImportPath, Doc, Dir string
	Imports, GoFiles     []string
}

func TestTidyPackages(t *testing.T) {
	for _, p := range listPackages(t) {
		name := strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, module), "/")
		if p.Doc == "" && len(p.GoFiles) > 0 {
			t.Errorf("%s has no package comment", name)
		}
		allowed, ok := layerOf(name)
		if !ok && len(p.GoFiles) > 0 {
			t.Errorf("%s has no place in the house plan: add it to layers, with its reason", name)
		}
		for _, imported := range p.Imports {
			ours, isOurs := strings.CutPrefix(imported, module+"/")
			switch {
			case isOurs && !matches(allowed, ours) && !matches(common, ours):
				t.Errorf("%s imports %s, which the house plan does not allow", name, ours)
			case isOurs && ours != "blockrepl/base/backoff" && floorOf(ours) >= 0 && floorOf(ours) < floorOf(name):
				t.Errorf("%s imports %s from a higher floor", name, ours)
			case strings.HasPrefix(imported, "github.com/cockroachdb/") && !pebbleUsers[name]:
				t.Errorf("%s imports %s: only the journal knows pebble", name, imported)
			case (strings.HasPrefix(name, "blockrepl/core/replica") || name == "blockrepl/core/roster" || name == "blockrepl/core/repair" || name == "blockrepl/core/bucket" || name == "blockrepl/share/election" || name == "blockrepl/core/access" || name == "blockrepl/core/directory" || name == "blockrepl/report/overview") && impure[imported]:
				t.Errorf("%s imports %s: decisions are pure", name, imported)
			}
		}
	}
}

// layerOf finds the entry of a package, or of the nearest directory above that
// has one with a slash at its end.
func layerOf(name string) ([]string, bool) {
	if allowed, ok := layers[name]; ok {
		return allowed, true
	}
	for dir := name; strings.Contains(dir, "/"); {
		dir = dir[:strings.LastIndex(dir, "/")]
		if allowed, ok := layers[dir+"/"]; ok {
			return allowed, true
		}
	}
	return nil, false
}

func matches(allowed []string, name string) bool {
	for _, a := range allowed {
		if a == name || strings.HasSuffix(a, "/") && strings.HasPrefix(name, a) {
			return true
		}
	}
	return false
}

func listPackages(t *testing.T) []goPackage {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Doc,Dir,Imports,GoFiles", "./...")
	cmd.Dir = repository
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v: %s", err, errs.String())
	}
	var list []goPackage
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p goPackage
		if err := d.Decode(&p); err != nil {
			t.Fatal(err)
		}
		list = append(list, p)
	}
	if len(list) < 5 {
		t.Fatalf("found %d packages, want all", len(list))
	}
	return list
}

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
