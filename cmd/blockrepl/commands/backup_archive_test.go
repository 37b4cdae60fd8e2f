package commands

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
)

// settingLab is a cluster of three servers without tables [archive], whose key files and stores are in memory.
type settingLab struct {
	operator
	files   sync.Map // by server and path, such as "b/k1": the byte that fills the key, or 0 if the file is missing
	buckets sync.Map // by URL, or by server and URL for a directory that the server does not share
}

type namedStore struct {
	objstore.Store
	url string
}

func (s namedStore) String() string { return s.url }

func newBucket() *archivetest.Bucket {
	return &archivetest.Bucket{Rand: rand.New(rand.NewPCG(1, 1)), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
}

func (l *settingLab) bucketAt(url string) *archivetest.Bucket {
	b, _ := l.buckets.LoadOrStore(url, newBucket())
	return b.(*archivetest.Bucket)
}

func (l *settingLab) open(server string, s *uploader.Settings) (*uploader.Options, error) {
	b := l.bucketAt(s.URL)
	if own, ok := l.buckets.Load(server + s.URL); ok {
		b = own.(*archivetest.Bucket)
	}
	o := &uploader.Options{Settings: *s, Store: namedStore{b.At(int(server[0] - 'a')), s.URL}, Every: time.Duration(s.Every), Keep: retention.Keep{Age: time.Duration(s.Keep), Count: s.KeepBases}}
	if s.Key == "" {
		return o, nil
	}
	fill, _ := l.files.LoadOrStore(server+s.Key, int(s.Key[len(s.Key)-1]))
	if fill == 0 {
		return nil, errors.New(s.Key + " is missing")
	}
	o.Key = bytes.Repeat([]byte{byte(fill.(int))}, archive.KeyBytes)
	return o, nil
}

func inSettingLab(t *testing.T, f func(l *settingLab)) {
	l := new(settingLab)
	servertest.InBubble(t, 3, func(o *server.Options) {
		o.Rand = rand.Uint64
		o.OpenArchive = func(s *uploader.Settings) (*uploader.Options, error) { return l.open(o.ID.String(), s) }
	}, func(_ *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		l.operator = operator{Cluster: c}
		l.PutDay("vol0", "monday", "monday")
		f(l)
	})
}

func (l *settingLab) wantArchive(want string, servers ...int) {
	l.T.Helper()
	for _, i := range servers {
		got := ""
		if o := l.Servers[i].Uploader().Options(); o != nil {
			got = o.Store.String()
		}
		if got != want {
			l.T.Fatalf("server %d uses the archive %q, want %q", i, got, want)
		}
	}
}

func TestArchiveSettingChangesOnlyIfEveryServerCanUseIt(t *testing.T) {
	inSettingLab(t, func(l *settingLab) {
		const set = "backup archive set file:///one key=/k1"
		l.do("backup status", term.ExitRefused, "blockrepl backup archive set URL")
		l.do("backup archive set keep=720h", term.ExitUsage, "the URL is needed too")
		l.do(set+" keep=1h", term.ExitUsage, "keep 1h")
		l.files.Store("b/k1", 0)
		l.files.Store("c/k1", 7)
		l.do(set, term.ExitRefused, "on server b: /k1 is missing; and on server c: /k1 holds another key than on server a")
		l.files.Clear()
		l.buckets.Store("cfile:///one", newBucket())
		l.do(set, term.ExitRefused, "on server c: file:///one lacks an object")
		l.buckets.Delete("cfile:///one")
		l.bucketAt("file:///one").SetFaults(archivetest.Faults{Refuse: 100}, 1)
		l.do(set, term.ExitRefused, "on server b: ")
		l.bucketAt("file:///one").SetFaults(archivetest.Faults{}, 1)
		l.do(set+" --dry-run", 0, "would set the cluster's archive to file:///one; it works on a b c")
		if left := l.bucketAt("file:///one").Objects; len(left) > 0 {
			l.T.Errorf("the trials have left %d objects", len(left))
		}
		l.wantArchive("", 0, 1, 2)
		l.do("backup archive show", 0, "has no archive setting")

		l.do(set+" --yes", 0, "set the cluster's archive")
		l.wantArchive("file:///one", 0, 1, 2)
		l.do("audit --json", 0, `"archive"`)
		l.do("backup wait vol0", 0, "")
		l.do("backup archive set key=/k2 --yes", term.ExitRefused, "give a new key a new URL")
		l.do("backup archive set key= --yes", term.ExitRefused, "give a new key a new URL")
		l.do("backup verify vol0", 0, "")
	})
}

func TestArchiveSettingAsksBeforeItAffectsBackups(t *testing.T) {
	inSettingLab(t, func(l *settingLab) {
		l.do("backup archive set file:///one key=/k1 --yes", 0, "")
		l.do("backup wait vol0", 0, "")
		l.do("backup archive set keep=720h --yes", term.ExitRefused, "older than 720h, except")
		l.do("backup archive set keep=720h --accept-loss", term.ExitUsage, "older than 720h, except")
		out := l.do("backup archive set file:///two key=/k2", term.ExitUsage, "add --yes")
		if !strings.Contains(out, "the backups in file:///one stay there") || !strings.Contains(out, "only with the former key") {
			l.T.Errorf("the consequences are missing:\n%s", out)
		}
		l.do("backup archive clear", term.ExitUsage, "stop making backups")
		if _, err := l.Operator(1).SetArchive(l.T.Context(), client.SetArchiveRequest{Clear: true, IfVersion: new(uint64(0))}); !client.IsRefusal(err) {
			l.T.Errorf("an answer to an outdated question: got %v, want a refusal", err)
		}
		l.wantArchive("file:///one", 0, 1, 2)

		l.do("backup archive set file:///two key=/k2 --yes", 0, "")
		l.do("backup wait vol0", 0, "")
		l.do("backup verify vol0 --read-data", 0, "")
		l.do("backup archive clear --yes", 0, "cleared")
		l.do("backup status", term.ExitRefused, "sends no volume to an archive")
		l.wantArchive("", 0, 1, 2)
		l.do("backup archive clear", 0, "has no archive setting")
		// The same values work again after a clear, and the backups of the first archive would now expire.
		l.do("backup archive set file:///one key=/k1 keep=720h --yes --accept-loss", 0, "older than 720h, except")
		l.PutDay("vol0", "tuesday", "tuesday")
		l.do("backup wait vol0", 0, "")
	})
}

func TestStatusNamesServersThatDoNotUseTheArchiveSetting(t *testing.T) {
	inSettingLab(t, func(l *settingLab) {
		l.Stop(2, true)
		l.do("backup archive set file:///one key=/k1 --yes", 0, "untried on c")
		l.files.Store("c/k1", 7)
		l.Start(2)
		l.AwaitHealthy(0, 1, 2)
		l.settle()
		l.wantArchive("", 2)
		for _, line := range []string{"status", "backup status", "backup archive show"} {
			l.do(line, term.ExitUnhealthy, "on c, the cluster's archive setting cannot be used")
		}
		l.do("status --ignore-archive", 0, "")
		l.files.Clear()
		time.Sleep(11 * time.Second) // virtual time
		l.wantArchive("file:///one", 2)
		l.do("status", 0, "")

		l.files.Store("b/k1", 0) // the server keeps the key that it has read, and warns before a restart needs the file
		time.Sleep(61 * time.Second)
		l.wantArchive("file:///one", 1)
		l.do("status", term.ExitUnhealthy, "/k1 is missing")
		l.files.Clear()

		table := uploader.DefaultSettings()
		table.URL = "file:///two"
		own, _ := l.open("b", &table)
		l.Servers[1].ArchiveSetting().UseTable(own)
		l.wantArchive("file:///two", 1)
		l.do("backup archive show", term.ExitUnhealthy, "on b, an [archive] table overrides the cluster's archive setting with another archive, file:///two")
		l.Servers[1].ArchiveSetting().UseTable(nil)
		l.wantArchive("file:///one", 1)

		l.KillAll()
		l.Start(0)
		l.wantArchive("file:///one", 0)
		l.do("backup archive show", term.ExitUnhealthy, "file:///one")
		l.do("backup archive clear --yes", term.ExitRefused, "--no-majority")
	})
}

func TestStatusNamesALaterServerThatHasNotMountedTheArchive(t *testing.T) {
	inSettingLab(t, func(l *settingLab) {
		l.Stop(2, true)
		l.do("backup archive set file:///one --yes", 0, "untried on c")
		l.buckets.Store("cfile:///one", newBucket())
		for range 2 { // when it first gets the setting, and after a restart
			l.Start(2)
			time.Sleep(70 * time.Second) // virtual time
			out := l.do("backup archive show", term.ExitUnhealthy, "file:///one is another directory there than on a")
			if strings.Count(out, "! ") != 1 || !strings.Contains(out, "! on c,") {
				l.T.Errorf("want one note, about c:\n%s", out)
			}
			l.Stop(2, true)
		}
		l.buckets.Delete("cfile:///one")
		l.Start(2)
		time.Sleep(70 * time.Second)
		l.do("backup archive show", 0, "")
	})
}

func TestJoiningServerNeedsTheFilesOfTheSettingAndInheritsNoTable(t *testing.T) {
	cfg := config.Default()
	cfg.Archive.URL = "file:///table"
	text, err := cfg.SharedWith(map[string]string{"url": "s3://b/p?credentials=/none/credentials", "key": "/none/key"})
	if err != nil {
		t.Fatal(err)
	}
	shared, err := config.ParseShared(text)
	if err != nil {
		t.Fatal(err)
	}
	tables, err := shared.Tables()
	if files := setup.PrerequisitesOf(&shared).Files; err != nil || strings.Contains(tables, "archive") || strings.Join(files, " ") != "/none/key /none/credentials" {
		t.Errorf("got the files %q and the tables %q, %v", files, tables, err)
	}
}

func TestReloadCheckAndBugReportKnowTheArchiveSetting(t *testing.T) {
	s := startReloadable(t, makePKI(t, "lab", "--for-server", "a=h"), "")
	dir := t.TempDir()
	key := filepath.Join(s.dir, "archive.key")
	digits := strings.Repeat("a1", archive.KeyBytes)
	if err := os.WriteFile(key, []byte(digits), 0o600); err != nil {
		t.Fatal(err)
	}
	do := func(line string, want int, text string) {
		t.Helper()
		var out strings.Builder
		if code := Run(t.Context(), strings.Fields(line), Env{Stdout: &out, Stderr: &out}); code != want || !strings.Contains(out.String(), text) || strings.Contains(out.String(), digits) {
			t.Fatalf("%s: exit %d, want %d with %q:\n%s", line, code, want, text, &out)
		}
	}
	show := "backup archive show --admin " + s.admin
	do("backup archive set file://"+dir+" --key "+key+" --yes --json --admin "+s.admin, 0, `"done": true`)
	s.reload()
	do(show, 0, dir+", encrypted")
	s.configure("", "[archive]\nurl = \"file://"+s.dir+"\"\n")
	s.reload()
	do(show, term.ExitUnhealthy, "the table in its file")
	s.configure("", "")
	s.reload()
	do(show, 0, dir+", encrypted")

	files := reportOf(t, "--admin", s.admin)
	for name, text := range files {
		if strings.Contains(text, strings.Trim(dir, "/")) {
			t.Errorf("%s has the archive's address", name)
		}
	}
	if !strings.Contains(files["archive.toml"], "keep_bases") {
		t.Errorf("the report lacks the setting: %q", files["archive.toml"])
	}

	if err := os.Remove(key); err != nil {
		t.Fatal(err)
	}
	do("check --reload --config "+s.conf, 0, "cannot use the cluster's archive setting")
	do("check --online --config "+s.conf, term.ExitUsage, "cannot use the cluster's archive setting")
	if log := s.end(); strings.Contains(log, digits) {
		t.Error("the log has the key")
	}
}
