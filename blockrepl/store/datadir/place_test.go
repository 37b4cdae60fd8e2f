package datadir

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

func drawID() record.Incarnation {
	return record.Incarnation{1, byte(rand.Uint32()), byte(rand.Uint32()), byte(rand.Uint32()), byte(rand.Uint32()), byte(rand.Uint32())}
}

// start opens and closes a data directory.
func start(files Files, data, key string) error {
	d, err := Open(&Options{Dir: data, Journal: key, Cluster: "lab", Server: record.MustServerID("a"), Files: files,
		Logger: slog.New(slog.DiscardHandler), Wall: time.Now, Draw: drawID})
	if err != nil {
		return err
	}
	return d.Close()
}

var journalFiles = []string{"000001.log", "MANIFEST-000002", "payload.000001"}

// startWithJournal starts a new server, and gives it some files as a journal.
func startWithJournal(t *testing.T, files Files, data, key string) {
	t.Helper()
	err := errors.Join(start(files, data, key), files.MkdirAll(RecordsDir(data, key)))
	for _, name := range journalFiles {
		err = errors.Join(err, atomicfile.Write(files, filepath.Join(RecordsDir(data, key), name), []byte(name)))
	}
	if err != nil {
		t.Fatal(err)
	}
}

func checkJournalFiles(files Files, dir string) error {
	for _, name := range journalFiles {
		if b, err := readFile(files, filepath.Join(dir, name)); err != nil || string(b) != name {
			return fmt.Errorf("%s in %s has %q: %v", name, dir, b, err)
		}
	}
	return nil
}

func move(files Files, data, to string) error {
	_, err := (&Move{Files: files, Data: data, To: to, ID: drawID()}).Run()
	return err
}

func TestWrongJournalDirectoryIsRefused(t *testing.T) {
	files := OSFiles{}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(t.TempDir())
	for _, dir := range []string{"nvme/lost+found", "other", "empty", "next", "home/notes"} {
		must(os.MkdirAll(dir, 0o755))
	}
	refused := func(data, key, want string) {
		t.Helper()
		before, _ := files.List(key)
		for _, err := range []error{CheckJournal(data, key), start(files, data, key)} {
			if !errors.Is(err, ErrJournalPlace) || !strings.Contains(err.Error(), want) {
				t.Errorf("%s with journal %q: %v, want %q", data, key, err, want)
			}
		}
		if after, _ := files.List(key); len(after) != len(before) {
			t.Errorf("%s had %v, and has %v", key, before, after)
		}
	}
	startWithJournal(t, files, "a", "nvme")
	startWithJournal(t, files, "b", "other")
	startWithJournal(t, files, "plain", "")
	must(start(files, "a", "nvme/"))
	must(start(files, "plain", "plain/journal"))

	refused("a", "", `set journal = "nvme"`)
	refused("a", "empty", "empty holds no journal; the journal of a was last in nvme")
	refused("a", "other", "other holds another journal")
	refused("plain", "empty", "blockrepl journal move plain empty")
	refused("new", "nvme", "holds another journal")
	refused("new", "missing", "does not exist: mount its disk")
	refused("new", "home", `it has "notes"`)
	if err := os.MkdirAll(JournalDir("a"), 0o755); err == nil {
		t.Error("an older program could create an empty journal")
	}

	must(os.Rename("nvme", "fast")) // unmounted
	refused("a", "nvme", "mount the disk")
	must(os.Mkdir("nvme", 0o755))
	refused("a", "nvme", "mount the disk")
	if _, err := FindJournal(files, "a"); !errors.Is(err, ErrJournalPlace) {
		t.Errorf("FindJournal: %v", err)
	}
	must(start(files, "a", "fast")) // mounted elsewhere
	if dir, err := FindJournal(files, "a"); err != nil || dir != "fast/records" {
		t.Errorf("FindJournal: %q, %v", dir, err)
	}

	must(os.CopyFS("copy", os.DirFS("fast")))
	for _, to := range []string{"copy", "other", "home", "missing"} {
		if err := move(files, "a", to); !errors.Is(err, ErrJournalPlace) {
			t.Errorf("move to %s: %v", to, err)
		}
	}
	must(checkJournalFiles(files, "other/records"))
	must(move(files, "a", "next"))
	refused("a", "copy", "an old copy")

	must(os.WriteFile(placePath("a"), []byte(`{"version":1}`), 0o600))
	refused("a", "next", "is damaged")
	owner, err := os.ReadFile("next/owner")
	must(errors.Join(err, os.WriteFile(placePath("a"), owner, 0o600), start(files, "a", "next")))
	must(os.RemoveAll("next/records"))
	refused("a", "next", "If the journal is lost")
	must(os.RemoveAll("plain/journal"))
	refused("plain", "empty", "its journal is missing")
}

func TestMoveKeepsAJournalThatAServerHasUsed(t *testing.T) {
	files := OSFiles{}
	t.Chdir(t.TempDir())
	startWithJournal(t, files, "data", "")
	err := errors.Join(os.CopyFS("backup", os.DirFS("data")), os.Mkdir("nvme", 0o755), move(files, "data", "nvme"), start(files, "data", "nvme"))
	if err != nil {
		t.Fatal(err)
	}
	if err := move(files, "backup", "nvme"); !errors.Is(err, ErrJournalPlace) {
		t.Errorf("move of the backup's journal: %v, want ErrJournalPlace", err)
	}
	if err := start(files, "data", "nvme"); err != nil {
		t.Error(err)
	}
}

func TestPlaceFileOfVersion1IsRead(t *testing.T) {
	p, err := readPlace(OSFiles{}, "testdata/journal-place-1.json")
	if err != nil || p == nil || p.Dir != "/mnt/nvme/journal" || p.ID != (record.Incarnation{1}) || p.Mover != (record.Incarnation{2}) {
		t.Errorf("got %+v, %v", p, err)
	}
}

// interrupted runs do on a copy of base and fails its nth change and all later ones. It returns the state
// after a kill, a power cut and a power cut that spares some, or nil if do has fewer changes.
func interrupted(t *testing.T, base *vfs.MemFS, n int, do func(Files) error) []*vfs.MemFS {
	mem, calls := base.CrashClone(vfs.CrashCloneCfg{}), 0
	err := do(memFiles{errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && op.Kind != errorfs.OpFileClose {
			if calls++; calls > n {
				return syscall.EIO
			}
		}
		return nil
	}))})
	if calls <= n {
		if err != nil || n < 10 {
			t.Fatalf("after %d changes: %v", calls, err)
		}
		return nil
	}
	some := vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(uint64(n), 1))}
	return []*vfs.MemFS{mem.CrashClone(vfs.CrashCloneCfg{}), mem.CrashClone(some), mem}
}

func twoDisks(t *testing.T) *vfs.MemFS {
	mem := vfs.NewCrashableMem()
	if err := errors.Join(memFiles{mem}.MkdirAll("/one"), memFiles{mem}.MkdirAll("/two")); err != nil {
		t.Fatal(err)
	}
	return mem
}

func TestFirstStartWithAJournalDirectoryOutlivesCrashes(t *testing.T) {
	base := twoDisks(t)
	for n := 0; ; n++ {
		left := interrupted(t, base, n, func(files Files) error { return start(files, "/data", "/one") })
		if left == nil {
			return
		}
		for _, mem := range left {
			if err := errors.Join(start(memFiles{mem}, "/data", "/one"), start(afterCut(mem), "/data", "/one")); err != nil {
				t.Fatalf("crash at change %d: %v", n, err)
			}
		}
	}
}

func TestJournalMoveSurvivesCrashes(t *testing.T) {
	for _, way := range [][2]string{{"", "/one"}, {"/one", "/two"}, {"/one", ""}} {
		from, to := way[0], way[1]
		base := twoDisks(t)
		startWithJournal(t, memFiles{base}, "/data", from)
		for n := 0; ; n++ {
			left := interrupted(t, base, n, func(files Files) error { return move(files, "/data", to) })
			if left == nil {
				break
			}
			for _, mem := range left {
				files := memFiles{mem}
				dir, err := FindJournal(files, "/data")
				if err = errors.Join(err, checkJournalFiles(files, dir)); err != nil {
					t.Fatalf("%q to %q, crash at change %d: %v", from, to, n, err)
				}
				for _, key := range way {
					if err := start(files, "/data", key); err == nil && RecordsDir("/data", key) != dir {
						t.Fatalf("%q to %q, crash at change %d: the server starts with %q, its journal is %s", from, to, n, key, dir)
					}
				}
				err = move(files, "/data", to)
				files = afterCut(mem)
				if err = errors.Join(err, start(files, "/data", to), checkJournalFiles(files, RecordsDir("/data", to))); err != nil {
					t.Fatalf("%q to %q, repeated after a crash at change %d: %v", from, to, n, err)
				}
			}
		}
		files := memFiles{base}
		err := move(files, "/data", to)
		if names, _ := files.List(RecordsDir("/data", from)); err != nil || slices.Contains(names, journalFiles[0]) {
			t.Errorf("%q to %q leaves %v: %v", from, to, names, err)
		}
	}
}
