package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// lab is a cluster of trails that call each other directly.
type lab struct {
	t       *testing.T
	disks   map[string]*disk
	running sync.Map // the *Trail of each server that runs
	retired sync.Map
	calls   atomic.Int64
}

// disk is a file system whose fsyncs can fail or hang.
type disk struct {
	datadirtest.Files
	incarnation byte
	fails       atomic.Bool
	delay       atomic.Int64
}

type diskFile struct {
	datadir.File
	d *disk
}

func (d *disk) Open(path string) (datadir.File, error) {
	f, err := d.Files.Open(path)
	return diskFile{f, d}, err
}

func (d *disk) Create(path string) (datadir.File, error) {
	f, err := d.Files.Create(path)
	return diskFile{f, d}, err
}

func (f diskFile) Sync() error {
	time.Sleep(time.Duration(f.d.delay.Load()))
	if f.d.fails.Load() {
		return syscall.ENOSPC
	}
	return f.File.Sync()
}

func inLab(t *testing.T, servers string, body func(l *lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{t: t, disks: map[string]*disk{}}
		for _, name := range strings.Fields(servers) {
			l.disks[name] = &disk{Files: datadirtest.Files{FS: vfs.NewMem()}}
		}
		for name := range l.disks {
			l.start(name)
			defer l.stop(name)
		}
		body(l)
	})
}

func (l *lab) start(name string) *Trail {
	log := slog.New(slog.DiscardHandler)
	t := New(Options{Server: record.MustServerID(name), Incarnation: record.Incarnation{l.disks[name].incarnation}, Data: "/data", Files: l.disks[name],
		Wall: time.Now, Logger: log, Jobs: jobs.New(log), Cluster: links{l, name}, Metadata: func() *directory.Metadata { return new(directory.Metadata) }})
	t.store.bytesMax = [laneCount]int64{2 * fileBytes, fileBytes, fileBytes}
	t.Start()
	l.running.Store(name, t)
	for _, other := range l.running.Range {
		other.(*Trail).LinkUp()
	}
	synctest.Wait()
	return t
}

func (l *lab) stop(name string) {
	if t, ok := l.running.LoadAndDelete(name); ok {
		t.(*Trail).Close()
	}
}

func (l *lab) at(name string) *Trail {
	t, _ := l.running.Load(name)
	trail, _ := t.(*Trail)
	return trail
}

// links implements Cluster.
type links struct {
	*lab
	self string
}

func (c links) Peers() (peers []Peer) {
	for _, name := range slices.Sorted(maps.Keys(c.disks)) {
		if name != c.self && !c.IsRetired(name) {
			peers = append(peers, Peer{ID: record.MustServerID(name), Linked: c.at(name) != nil})
		}
	}
	return peers
}

func (c links) IsRetired(server string) bool {
	_, ok := c.retired.Load(server)
	return ok
}

func (c links) Fetch(_ context.Context, from record.ServerID, q Want) (Page, error) {
	c.calls.Add(1)
	if t := c.at(from.String()); t != nil {
		return t.ServeFetch(q)
	}
	return Page{}, errNoLink
}

func (c links) Offer(ctx context.Context, to record.ServerID, q Offer) error {
	c.calls.Add(1)
	if t := c.at(to.String()); t != nil {
		return t.ServeOffer(ctx, record.MustServerID(c.self), q)
	}
	return errNoLink
}

func entry(command string, outcome client.Outcome) *Entry {
	return &Entry{AuditEntry: client.AuditEntry{Actor: client.Actor{Kind: "certificate", Name: "eve"}, Command: command, Outcome: outcome}}
}

func (l *lab) run(server, command string, outcome client.Outcome) {
	e := entry(command, "")
	l.at(server).Begin(e)
	e.Outcome = outcome
	l.at(server).End(e)
}

// read returns all pages as one.
func (l *lab) read(server string, q client.AuditQuery) (all client.AuditTrail) {
	l.t.Helper()
	for all.More = true; all.More; q.After = all.Cursor {
		page, err := l.at(server).Read(l.t.Context(), q, Scope{})
		if err != nil {
			l.t.Fatal(err)
		}
		page.Entries = append(all.Entries, page.Entries...)
		page.Missing = append(all.Missing, page.Missing...)
		all = page
	}
	return all
}

// want checks the entries at a server, and that the warnings contain missing. "" wants no warning.
func (l *lab) want(server, entries, missing string) {
	l.t.Helper()
	all := l.read(server, client.AuditQuery{})
	var got []string
	for _, e := range append(all.Entries, all.Unfinished...) {
		got = append(got, e.Command+":"+string(e.Outcome))
	}
	slices.Sort(got)
	warnings := strings.Join(all.Missing, "\n")
	if strings.Join(got, " ") != entries || !strings.Contains(warnings, missing) || missing == "" && warnings != "" {
		l.t.Errorf("server %s has %q and warns %q; want %q and %q", server, got, warnings, entries, missing)
	}
}

// edit changes the file of changes of a stopped server.
func (l *lab) edit(server string, change func([]byte) []byte) {
	const path = "/data/audit/changes.000001"
	files := l.disks[server].Files
	text, _ := logfile.Read(files, path, 0, fileReadMax) // the file may be new
	err := files.MkdirAll("/data/audit")
	f, createErr := files.Create(path)
	if err = errors.Join(err, createErr); err == nil {
		_, err = f.WriteAt(change(text), 0)
	}
	if err != nil {
		l.t.Fatal(err)
	}
	f.Close()
}

func TestAnsweredCommandOutlivesItsServer(t *testing.T) {
	inLab(t, "a b c d", func(l *lab) {
		l.stop("d")
		l.disks["b"].delay.Store(int64(50 * time.Millisecond))
		l.disks["c"].delay.Store(int64(50 * time.Millisecond))
		l.run("a", "one", client.OutcomeDone)
		l.stop("a")
		l.want("b", "one:done", "the newest entries of server a may be missing")
		l.start("d")
		time.Sleep(2 * exchangeEvery)
		l.stop("b")
		l.stop("c")
		l.want("d", "one:done", "server a")
	})
}

func TestLinesSpreadToEveryServerAndThenNothingIsSent(t *testing.T) {
	inLab(t, "a b c d e f g h", func(l *lab) {
		settle := func(when string) {
			t.Helper()
			time.Sleep(15 * exchangeEvery)
			for name, trail := range l.running.Range {
				if trail.(*Trail).store.position()["a/00000000/c"] == 0 {
					t.Errorf("%s: server %s lacks the entry", when, name)
				}
			}
			l.calls.Store(0)
			time.Sleep(time.Hour)
			if calls := l.calls.Load(); calls > 0 {
				t.Errorf("%s: idle servers have made %d calls", when, calls)
			}
		}
		l.run("a", "one", client.OutcomeDone)
		l.at("a").Begin(entry("cut", ""))
		synctest.Wait()
		l.stop("a")
		settle("after the loss of the writer")
		l.stop("f")
		l.disks["f"].FS = vfs.NewMem()
		l.disks["f"].incarnation++
		l.start("f")
		settle("after a reinstallation")
	})
}

func TestCommandWithoutAnEndAppearsOnceAsUnknown(t *testing.T) {
	for name, fate := range map[string]func(l *lab){
		"restarts":   func(l *lab) { l.start("a") },
		"is retired": func(l *lab) { l.retired.Store("a", true) },
		"comes back empty": func(l *lab) {
			l.disks["a"].FS = vfs.NewMem()
			l.disks["a"].incarnation++
			l.start("a")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, "a b c", func(l *lab) {
				l.at("a").Begin(entry("cut", ""))
				synctest.Wait()
				l.want("b", "cut:running", "")
				l.stop("a")
				l.want("b", "cut:unknown", "server a")
				fate(l)
				for _, server := range []string{"b", "c", "b"} {
					l.want(server, "cut:unknown", "")
					if left := l.read(server, client.AuditQuery{}).Unfinished; len(left) > 0 {
						t.Errorf("a collector at %s would never get %+v", server, left)
					}
				}
			})
		})
	}
}

func TestFloodOfRefusalsPushesOutNoChange(t *testing.T) {
	inLab(t, "a", func(l *lab) {
		l.run("a", "precious", client.OutcomeDone)
		const flood = 2 * senderBurst
		for range flood {
			l.at("a").Record(entry("try", client.OutcomeRefused))
		}
		time.Sleep(omittedEvery + time.Second)
		all := l.read("a", client.AuditQuery{})
		if n := len(all.Entries); n != 1+senderBurst+1 || all.Entries[n-1].Omitted != flood-senderBurst-1 {
			t.Errorf("got %d entries, and the last is %+v", n, all.Entries[n-1])
		}
		for i := range 800 { // admitted commands of many senders, which are refused later
			e := entry(strings.Repeat("x", 4<<10), "")
			e.Actor.Name = fmt.Sprint(i % 100)
			l.at("a").Begin(e)
			e.Outcome = client.OutcomeRefused
			l.at("a").End(e)
		}
		rest := l.read("a", client.AuditQuery{After: all.Cursor})
		if !strings.Contains(fmt.Sprint(rest.Missing), "refusals that server a recorded") || len(rest.Entries) > 300 {
			t.Errorf("a collector gets %d entries, and the warnings %q", len(rest.Entries), rest.Missing)
		}
		all = l.read("a", client.AuditQuery{})
		if all.Entries[0].Command != "precious" || !strings.Contains(fmt.Sprint(all.Missing), "no longer has all refusals") {
			t.Errorf("the first entry is %.20q, and the warnings are %q", all.Entries[0].Command, all.Missing)
		}
	})
}

func TestQueryThatReachesPushedOutEntriesWarns(t *testing.T) {
	inLab(t, "a b", func(l *lab) {
		l.run("b", "first", client.OutcomeDone)
		cursor := l.read("a", client.AuditQuery{}).Cursor
		l.run("b", "precious", client.OutcomeDone)
		l.stop("b")
		l.retired.Store("b", true)
		check := func(when string, q client.AuditQuery, warns bool) {
			t.Helper()
			if missing := l.read("a", q).Missing; (len(missing) > 0) != warns {
				t.Errorf("%s: %+v warns %q", when, q, missing)
			}
		}
		l.stop("a")
		time.Sleep(fileSpan + time.Hour) // the flood begins a new file
		l.start("a").store.bytesMax[changes] = 1000
		l.run("a", strings.Repeat("x", 500), client.OutcomeDone)
		check("b's lines are gone", client.AuditQuery{}, true)
		check("b's lines are gone", client.AuditQuery{After: cursor}, true)
		check("b's lines are gone", client.AuditQuery{Last: 2}, true)
		check("b's lines are gone", client.AuditQuery{Last: 1}, false)
		check("b's lines are gone", client.AuditQuery{Since: time.Now().Add(-time.Hour)}, false)
		check("the reader was warned", client.AuditQuery{After: l.read("a", client.AuditQuery{After: cursor}).Cursor}, false)
	})
}

func TestTakeoversUnderManyNamesShareOneBound(t *testing.T) {
	inLab(t, "a", func(l *lab) {
		takeOver := func(volume, name string) {
			l.at("a").Record(&Entry{AuditEntry: client.AuditEntry{Actor: client.Actor{Kind: "client", Name: name}, Command: "takeover",
				Outcome: client.OutcomeDone, Volumes: []client.AuditVolume{{Name: volume}}}})
		}
		for i := range 2 * senderBurst {
			takeOver("db", fmt.Sprint(i))
		}
		takeOver("other", "0")
		if n := len(l.read("a", client.AuditQuery{}).Entries); n != senderBurst+1 {
			t.Errorf("got %d entries, want %d", n, senderBurst+1)
		}
	})
}

func TestEntryKeepsAllVolumesOfALargeCommand(t *testing.T) {
	inLab(t, "a b", func(l *lab) {
		for _, outcome := range []client.Outcome{client.OutcomeDone, client.OutcomeRefused} {
			e := entry("backup activate", "")
			for i := range 4000 {
				e.Volumes = append(e.Volumes, client.AuditVolume{Name: fmt.Sprint("v", i)})
			}
			l.at("a").Begin(e)
			e.Outcome = outcome
			l.at("a").End(e)
		}
		if list := l.read("b", client.AuditQuery{Volume: "v3999"}).Entries; len(list) != 1 || list[0].Outcome != client.OutcomeDone {
			t.Errorf("the last volume has %d entries, want the one that is done", len(list))
		}
		if list := l.read("b", client.AuditQuery{Volume: "v0"}).Entries; len(list) != 2 || list[1].Args["volumes_left_out"] != "3936" {
			t.Errorf("the first volume has %d entries, or the refusal does not count the volumes that it lacks", len(list))
		}
	})
}

func TestOldEntriesAreDeleted(t *testing.T) {
	inLab(t, "a", func(l *lab) {
		l.run("a", "old", client.OutcomeDone)
		l.stop("a")
		time.Sleep(ageMax - time.Hour)
		l.start("a")
		l.run("a", "new", client.OutcomeDone)
		l.want("a", "new:done old:done", "")
		time.Sleep(2 * time.Hour)
		l.want("a", "new:done", "")
		names, _ := l.disks["a"].List("/data/audit")
		if slices.Sort(names); !slices.Equal(names, []string{"beginnings.000002", "changes.000002"}) {
			t.Errorf("the files are %q", names)
		}
	})
}

func TestBrokenDiskDelaysOneCommandAndFailsNone(t *testing.T) {
	inLab(t, "a b", func(l *lab) {
		l.run("a", "before", client.OutcomeDone)
		l.disks["a"].fails.Store(true)
		began := time.Now()
		l.run("a", "full", client.OutcomeDone)
		if err := l.at("a").Trouble(); !errors.Is(err, syscall.ENOSPC) || time.Since(began) > 0 {
			t.Errorf("the trouble is %v after %v", err, time.Since(began))
		}
		l.want("b", "before:done full:done", "server a cannot write its newest entries: no space")
		l.disks["a"].fails.Store(false)
		time.Sleep(10 * time.Second)
		l.disks["a"].delay.Store(int64(time.Minute))
		began = time.Now()
		l.run("a", "hung", client.OutcomeDone)
		l.run("a", "later", client.OutcomeDone)
		if took := time.Since(began); took != commandWait {
			t.Errorf("two commands took %v", took)
		}
		time.Sleep(2 * hangsAfter)
		if l.at("a").Trouble() == nil {
			t.Error("a disk that hangs is no trouble")
		}
		l.disks["a"].delay.Store(0)
		time.Sleep(time.Minute)
		l.stop("a")
		l.start("a")
		l.want("a", "before:done full:done hung:done later:done", "")
	})
}

// Bug: the entries of a server that could not write were only in its memory.
func TestEntryThatCannotBeWrittenOutlivesItsServer(t *testing.T) {
	inLab(t, "a b", func(l *lab) {
		l.run("a", "before", client.OutcomeDone)
		l.disks["a"].fails.Store(true)
		l.run("a", "full", client.OutcomeDone)
		l.run("a", "still", client.OutcomeDone)
		l.stop("a")
		l.want("b", "before:done full:done still:done", "server a may be missing")
	})
}

func TestEntriesThatDoNotFitIntoMemoryAreCounted(t *testing.T) {
	inLab(t, "a", func(l *lab) {
		l.disks["a"].fails.Store(true)
		const commands = 80
		l.at("a").store.bytesMax[changes] = 2 * queueBytesMax
		for range commands {
			l.run("a", strings.Repeat("x", 64<<10), client.OutcomeDone)
		}
		l.disks["a"].fails.Store(false)
		time.Sleep(10 * time.Second)
		list := l.read("a", client.AuditQuery{}).Entries
		if lost := list[len(list)-1].Omitted; lost == 0 || lost+len(list)-1 != commands {
			t.Errorf("%d entries, and %d are counted as lost", len(list), lost)
		}
	})
}

func TestTornBatchIsCopiedAgain(t *testing.T) {
	inLab(t, "a b", func(l *lab) {
		l.run("a", "one", client.OutcomeDone)
		l.stop("b")
		for _, command := range []string{"two", "three", "four"} {
			l.run("a", command, client.OutcomeDone)
		}
		l.start("b")
		l.want("b", "four:done one:done three:done two:done", "")
		l.stop("b")
		l.edit("b", func(text []byte) []byte { return bytes.Replace(text, []byte("three"), make([]byte, 5), 1) })
		for range 2 {
			l.start("b")
			l.want("b", "four:done one:done three:done two:done", "")
			l.stop("b")
		}
	})
}

func TestFormatIsStable(t *testing.T) {
	golden, err := os.ReadFile("testdata/changes.1")
	if err != nil {
		t.Fatal(err)
	}
	inLab(t, "a", func(l *lab) {
		l.stop("a")
		l.edit("a", func([]byte) []byte { return golden })
		l.start("a")
		// The second line is damaged, and the fourth is torn.
		l.want("a", "snapshot rollback:unknown volume create:done", "changes that server b recorded up to 2000-01-01T00:00:02Z are missing")
		rest, err := l.at("a").Read(l.t.Context(), client.AuditQuery{After: "1,b/0a0b0c0d/c=9bkkzsflvk"}, Scope{Limited: true, Projects: []string{"00000000000000a1"}})
		if err != nil || len(rest.Entries) != 1 || len(rest.Missing) > 0 || wording.AuditSummary(rest.Entries[0]) != "snapshot rollback shop-db to=monday" {
			t.Errorf("behind the cursor: %+v, %v", rest, err)
		}
	})
}

func TestEachCursorContinuesAtEveryServer(t *testing.T) {
	inLab(t, "a b", func(l *lab) {
		for i := range 12 {
			l.run([]string{"a", "b"}[i%2], fmt.Sprint(i), []client.Outcome{client.OutcomeDone, client.OutcomeDone, client.OutcomeRefused}[i%3])
			time.Sleep(time.Second)
		}
		all := l.read("a", client.AuditQuery{Cursors: true}).Entries
		for i, e := range all {
			seen := map[string]bool{}
			rest := l.read("b", client.AuditQuery{After: e.Cursor})
			for _, e := range slices.Concat(all[:i+1], rest.Entries) {
				seen[e.Command] = true
			}
			if len(seen) != 12 || i+1+len(rest.Entries) != 12 || len(rest.Missing) > 0 {
				t.Errorf("behind entry %d come %+v", i, rest)
			}
		}
		if last := l.read("b", client.AuditQuery{Last: 2}).Entries; len(last) != 2 || last[0].Command != "10" || last[1].Command != "11" {
			t.Errorf("the last two are %+v", last)
		}
	})
}
