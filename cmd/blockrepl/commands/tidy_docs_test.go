package commands

import (
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
)

func readDoc(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repository, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// names holds what the sources call things: files by their path, declared
// functions, methods, types, constants and variables.
type names struct {
	files    []string
	declared map[string]bool
	in       map[string]map[string]bool // by file
	literals map[string]bool            // the one-word strings and JSON names outside tests
}

// declaration finds those at the top, and in groups and structs.
var declaration = regexp.MustCompile(`(?m)^(?:(?:func (?:\([^)]*\) )?|type |var |const )(\w+)|\t(\w+) +(?:=|[\w.*\[\]]+(?:[ \t]|$)))`)

var wordLiteral = regexp.MustCompile(`"([\w.]+)[",]`)

func sourceNames(t *testing.T) names {
	t.Helper()
	n := names{declared: map[string]bool{}, in: map[string]map[string]bool{}, literals: map[string]bool{}}
	err := filepath.WalkDir(repository, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() && d.Name() == ".git" {
			return errorOrSkip(err)
		}
		rel, err := filepath.Rel(repository, path)
		if err != nil {
			return err
		}
		n.files = append(n.files, filepath.ToSlash(rel))
		if filepath.Ext(path) != ".go" {
			return nil
		}
		text, err := os.ReadFile(path)
		here := map[string]bool{}
		for _, m := range declaration.FindAllSubmatch(text, -1) {
			name := string(m[1]) + string(m[2]) // one of them is empty
			n.declared[name], here[name] = true, true
		}
		n.in[filepath.ToSlash(rel)] = here
		if !strings.HasSuffix(path, "_test.go") {
			for _, m := range wordLiteral.FindAllSubmatch(text, -1) {
				n.literals[string(m[1])] = true
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func errorOrSkip(err error) error {
	if err == nil {
		err = fs.SkipDir
	}
	return err
}

// hasFile reports whether a path ends in name, as documents write it.
func (n *names) hasFile(name string) bool {
	for _, f := range n.files {
		if f == name || strings.HasSuffix(f, "/"+name) {
			return true
		}
	}
	return false
}

// has reports whether a file whose path ends in file declares name.
func (n *names) has(file, name string) bool {
	for path, here := range n.in {
		if here[name] && (path == file || strings.HasSuffix(path, "/"+file)) {
			return true
		}
	}
	return false
}

// hasDir reports whether word is a package.
func (n *names) hasDir(word string) bool {
	return slices.ContainsFunc(n.files, func(f string) bool { return strings.Contains("/"+f, "/"+word+"/") })
}

var (
	quoted      = regexp.MustCompile("`([^`\n]+)`")
	identifier  = regexp.MustCompile(`^(?:\w+\.)?([A-Za-z]\w*)$`)
	packagePath = regexp.MustCompile(`^(?:go doc \./)?([a-z]\w*(?:/[a-z]\w*)+)$`)
	// listed are the lines of tables and numbered lists, which name the sources' words.
	listed = regexp.MustCompile(`^(?:\||\d+\. |   )`)
)

// These find a file and the names that follow it, which it is said to hold.
var (
	placed      = regexp.MustCompile("`([\\w/]+\\.go)` \\(?(`[\\w.]+`(?:, `\\w+`)*)")
	placedInRow = regexp.MustCompile("`([\\w/]+\\.go)`((?:,? `[a-z]\\w*`)+)")
)

// checkPlaces checks that each file in a line holds the names listed after it.
func (n *names) checkPlaces(t *testing.T, page, line string) {
	t.Helper()
	places := placed.FindAllStringSubmatch(line, -1)
	if strings.HasPrefix(line, "|") {
		places = append(places, placedInRow.FindAllStringSubmatch(line, -1)...)
	}
	for _, m := range places {
		for _, name := range quoted.FindAllStringSubmatch(m[2], -1) {
			if !n.has(m[1], identifier.ReplaceAllString(name[1], "$1")) {
				t.Errorf("%s: %s holds no %s: %q", page, m[1], name[1], line)
			}
		}
	}
}

// undeclaredWords look like names of the source, and are none.
var undeclaredWords = []string{
	"suspend", "continue", "majority", "bandwidth", "heal_after", "on_degraded", "reconnects", "scrub_every", // options and values
	"vol0", "scrub_rate_bytes", // examples
	"bin/campaign", "bin/release", "SHA256SUMS", // make writes them
	"testing/synctest", "omitempty", "du", "df", "cowextsize", "EEXIST", "ENOENT", // Go and Linux
	"FAILED_PRECONDITION", "INVALID_ARGUMENT", "NOT_FOUND", "OUT_OF_RANGE", "RESOURCE_EXHAUSTED", "UNAVAILABLE", // gRPC
}

// checkWords checks the quoted files, packages and names in a line, and returns their number.
func (n *names) checkWords(t *testing.T, page, line string) (found int) {
	t.Helper()
	for _, m := range quoted.FindAllStringSubmatch(line, -1) {
		word := m[1]
		if strings.HasPrefix(word, "Test") {
			word, _, _ = strings.Cut(word, "/") // a subtest is not declared
		}
		var exists bool
		switch {
		case strings.HasSuffix(word, ".go"), strings.HasSuffix(word, ".md"), strings.HasSuffix(word, ".txt"):
			exists = n.hasFile(word)
		case packagePath.MatchString(word):
			exists = n.hasFile(packagePath.ReplaceAllString(word, "$1"))
		case strings.HasPrefix(word, "Test"), listed.MatchString(line) && identifier.MatchString(word):
			isStoredName := page == "blockrepl/store/README.md" && n.literals[word]
			exists = isStoredName || n.declared[identifier.ReplaceAllString(word, "$1")] || n.hasDir(word)
		default:
			continue
		}
		found++
		if !exists && !slices.Contains(undeclaredWords, word) {
			t.Errorf("%s: nothing is called %s: %q", page, word, line)
		}
	}
	return found
}

// Every file, package, test and function that a page about the code names must exist.
func TestTidyArchitectureReferencesExist(t *testing.T) {
	n := sourceNames(t)
	for _, key := range config.Keys(nil) {
		n.declared[key] = true // words of the configuration are no names of the source's
	}
	pages := []string{"ARCHITECTURE.md", ".github/CONTRIBUTING.md", "deploy/csi/README.md"}
	for _, page := range developersPages(t) {
		if strings.HasPrefix(page, "blockrepl/") {
			pages = append(pages, page)
		}
	}
	found := 0
	for _, page := range pages {
		for _, line := range strings.Split(readDoc(t, page), "\n") {
			n.checkPlaces(t, page, line)
			found += n.checkWords(t, page, line)
		}
	}
	if found < 100 {
		t.Errorf("found %d names, want more: does the test still read it?", found)
	}
}

// The example that lists all keys lists all, with the defaults.
func TestTidyExampleListsAllKeys(t *testing.T) {
	const doc = "deploy/examples/all-keys.toml"
	text := readDoc(t, doc)
	cfg, err := setup.ParseConfig(text)
	if err != nil {
		t.Fatal(err)
	}
	want, err := setup.ParseConfig("cluster = \"lab\"\nid = \"a\"\n[[volume]]\nname = \"vol0\"\nsize = \"100GiB\"\n")
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(cfg, want) {
		t.Errorf("%s gives %+v, want the defaults %+v", doc, cfg, want)
	}
	for _, path := range [][]string{nil, {"nbd_tls"}, {"nbd_tls", "client"}, {"peer_tls"}, {"nbd_socket"}, {"limits"}, {"hook"}, {"archive"}, {"server"}, {"volume"}} {
		keys := config.Keys(path)
		if len(keys) == 0 {
			t.Errorf("no keys in %v", path)
		}
		for _, key := range keys {
			table := regexp.QuoteMeta(strings.Join(append(path, key), "."))
			if !regexp.MustCompile(`(?m)^(# )?(` + key + ` *=|\[\[?` + table + `\]\]?)`).MatchString(text) {
				t.Errorf("%s lacks %s", doc, strings.Join(append(path, key), "."))
			}
		}
	}
}

var (
	metricName  = regexp.MustCompile(`\b(?:blockrepl|process)_[a-z_]+`)
	metricLabel = regexp.MustCompile(`\b(state|what)=~?\\?"([a-z|_-]+)\\?"`)
)

// The dashboard and alerts use only metrics and label values that a server exports, and the manual documents
// exactly the exported metrics.
func TestTidyDashboardAndAlertsUseMetricsThatExist(t *testing.T) {
	dir := t.TempDir()
	notify, next := cmdtest.NotifySocket(t)
	addr := "unix:" + filepath.Join(dir, "admin.sock")
	b, err := net.Listen("tcp", "127.0.0.1:0") // a peer that is away has metrics, too
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	s := cmdtest.Start(t, []string{"NOTIFY_SOCKET=" + notify}, "blockrepl", "serve", "--cluster", "lab", "--id", "a", "--data", filepath.Join(dir, "data"),
		"--nbd", "unix:"+filepath.Join(dir, "nbd.sock"), "--admin", addr, "--volume", "vol0 size=1MiB", "--volume", "own size=1MiB servers=a", "--peer-timeout", "100ms", "--tags", "ssd",
		"--peers", "127.0.0.1:0", "--server", "a=127.0.0.1:1", "--server", "b="+b.Addr().String())
	if got := next(); got != "READY=1" {
		t.Fatalf("message %q", got)
	}
	// The table alone creates nothing while b, which may know the volume, is away.
	if _, err := client.New(client.Addr(addr)).Init(t.Context(), "own", client.InitRequest{Content: client.InitZero}); err != nil {
		t.Fatal(err)
	}
	writeBlockOf(t, filepath.Join(dir, "nbd.sock"), "own", 1) // creates the files that need a client's write
	body, err := client.New(client.Addr(addr)).Get(t.Context(), "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(body)
	if err := errors.Join(err, body.Close()); err != nil {
		t.Fatal(err)
	}
	given := string(text) + "\nblockrepl_volume_resync_done_bytes{" + // while a resync runs
		"\nblockrepl_findings{" + // while something is wrong
		"\nblockrepl_certificate_left_days{" + // with TLS
		"\nblockrepl_peer_lag_records{\nblockrepl_peer_lag_bytes{\nblockrepl_peer_lag_seconds{" + // on a master with slaves
		"\nblockrepl_archive_lag_seconds{\nblockrepl_archive_lag_records{\nblockrepl_archive_oldest_timestamp_seconds{" + // with an archive
		"\nblockrepl_archive_baseless_seconds{\nblockrepl_archive_failures_total{\nblockrepl_archive_gaps_total{\nblockrepl_archive_description_lag_seconds{" +
		"\nblockrepl_archive_expired_bases{\nblockrepl_archive_locked_until_timestamp_seconds{" + // with object lock
		"\nblockrepl_archive_lock_problem{\nblockrepl_archive_lock_requests_total{" +
		"\nblockrepl_proof_timestamp_seconds{\nblockrepl_proof_overdue{\nblockrepl_proof_differs{\nblockrepl_proof_differences{" +
		"\nblockrepl_standby_lag_seconds{\nblockrepl_standby_silent_seconds{\nblockrepl_standby_late{" + // on a standby
		"\nblockrepl_standby_moment_timestamp_seconds{\nblockrepl_volume_superseded{" +
		"\nblockrepl_project_size_bytes{\nblockrepl_project_volumes{\nblockrepl_project_snapshots{\nblockrepl_volume_project{" + // with projects
		"\nblockrepl_project_quota_size_bytes{\nblockrepl_project_quota_volumes{\nblockrepl_project_quota_snapshots{" +
		"\nblockrepl_project_retained_bytes{\nblockrepl_project_retained_bound_bytes{\nblockrepl_project_stopped_volumes{" +
		"\nblockrepl_project_archived_bytes{\nblockrepl_project_archived_bound_bytes{" +
		"\nblockrepl_share_served{\nblockrepl_share_gateways{\nblockrepl_share_clients{" + // with a share
		"\nblockrepl_share_stopped{\nblockrepl_share_used_bytes{\nblockrepl_share_free_bytes{\nblockrepl_share_used_inodes{\nblockrepl_share_free_inodes{" +
		"\nblockrepl_cluster_largest_server_fits{" + // once the volume has answered the survey
		"\nblockrepl_volume_apply_seconds_bucket{" // a moment after the write
	for _, doc := range []string{"deploy/grafana/blockrepl.json", "deploy/grafana/alerts.yaml"} {
		uses := readDoc(t, doc)
		names := metricName.FindAllString(uses, -1)
		for _, name := range names {
			if !strings.Contains(given, "\n"+name+"{") && !strings.Contains(given, "\n"+name+" ") {
				t.Errorf("%s: no metric %s", doc, name)
			}
		}
		for _, m := range metricLabel.FindAllStringSubmatch(uses, -1) {
			for value := range strings.SplitSeq(m[2], "|") {
				if !strings.Contains(given, m[1]+`="`+value+`"`) {
					t.Errorf("%s: no metric has %s=%q", doc, m[1], value)
				}
			}
		}
		if len(names) < 4 {
			t.Errorf("%s: found %d metrics, want more: does the test still read it?", doc, len(names))
		}
	}
	var pages string
	for _, doc := range manual(t) {
		pages += readDoc(t, doc)
	}
	ours := regexp.MustCompile(`(?m)^blockrepl_[a-z_]+`).FindAllString(given, -1)
	for i := range ours { // the manual lists a histogram's three series as one
		ours[i] = regexp.MustCompile(`_seconds_(bucket|sum|count)$`).ReplaceAllString(ours[i], "_seconds")
	}
	slices.Sort(ours)
	for _, name := range slices.Compact(ours) {
		if !strings.Contains(pages, "`"+name+"`") {
			t.Errorf("the manual does not explain %s", name)
		}
	}
	kinds := readDoc(t, "deploy/terraform/kinds.go")
	for _, m := range regexp.MustCompile("`(blockrepl_([a-z_]+))`").FindAllStringSubmatch(pages, -1) {
		isResource := strings.Contains(kinds, `name: "`+m[2]+`", importID:`)
		if !isResource && !slices.Contains(ours, m[1]) {
			t.Errorf("the manual: no metric %s", m[1])
		}
	}
	if len(ours) < 10 {
		t.Errorf("a server gives %d metrics, want more: does the test still read them?", len(ours))
	}
	if code := s.Stop(t, syscall.SIGTERM); code != 0 {
		t.Errorf("SIGTERM: exit %d", code)
	}
}
