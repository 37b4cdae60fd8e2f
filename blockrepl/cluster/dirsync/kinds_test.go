package dirsync

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/team/settings"
	"github.com/blockrepl/blockrepl/journal/record"
)

// sample makes the entries of one kind. They all have one key, and differ by their version and their content.
type sample struct {
	entry func(version uint64, content int) directory.Entry
	// change is nil unless the kind is a setting. It calls between after the promise, and returns the proposed entry.
	change func(n *node, content int, between func()) (directory.Entry, error)
}

func sampleOf[T any](value func(version uint64, content int) T) (s sample) {
	ballots := directory.KindOf[T]().Ballots
	s.entry = func(version uint64, content int) directory.Entry {
		v := value(version, content)
		if ballots != nil {
			ballots.Stamp(&v, directory.Ballot{Number: version})
		}
		return directory.EntryOf(v)
	}
	if ballots == nil {
		return s
	}
	s.change = func(n *node, content int, between func()) (directory.Entry, error) {
		calls := 0
		v := value(0, content)
		version, err := Register[T]{Directory: n.Directory}.Change(n.w.t.Context(), func(*directory.Metadata) (T, error) {
			if calls++; calls == 2 {
				between()
			}
			return v, nil
		})
		ballots.Stamp(&v, directory.Ballot{Number: version, Token: n.random.Load()})
		return directory.EntryOf(v), err
	}
	return s
}

// samples has a sample of every kind. A higher content wins a tie.
func samples() map[string]sample {
	id := record.VolumeID{1}
	server := record.MustServerID("s0")
	word := func(content int) string { return strings.Repeat("x", content+1) }
	return map[string]sample{
		"volume": sampleOf(func(v uint64, c int) directory.Volume {
			return directory.Volume{ID: id, Naming: directory.Naming{Change: v, Name: word(c), State: directory.Living}}
		}),
		"server": sampleOf(func(_ uint64, c int) directory.Server {
			return directory.Server{ID: server, Cordon: directory.Cordon{Until: time.Unix(int64(c), 0).UTC()}}
		}),
		"revoked": sampleOf(func(v uint64, c int) directory.Revocation {
			return directory.Revocation{Name: "db", Until: time.Unix(int64(v), 0).UTC(), Replaced: c > 0}
		}),
		"credential": sampleOf(func(v uint64, c int) directory.Credential {
			return directory.Credential{Server: server, Version: v, Serial: word(c)}
		}),
		"issuance": sampleOf(func(v uint64, c int) directory.Issuance {
			return directory.Issuance{ID: "1 ann", Version: v, Serial: "1", Name: "ann", Role: word(c)}
		}),
		"issuance_cutoff": sampleOf(func(v uint64, _ int) directory.IssuanceCutoff { return directory.IssuanceCutoff{Seconds: v} }),
		"promise": sampleOf(func(v uint64, c int) directory.Promise {
			return directory.Promise{Setting: "x", Number: v, Token: uint64(c)}
		}),
		"projects": sampleOf(func(_ uint64, c int) directory.ProjectList {
			return directory.ProjectList{Projects: []directory.Project{{ID: shop.ID, Name: word(c), Patterns: shop.Patterns}}}
		}),
		"project_bound": sampleOf(func(v uint64, c int) directory.ProjectBound {
			return directory.ProjectBound{ID: shop.ID, Version: v, Bytes: int64(c)}
		}),
		"archive_use": sampleOf(func(v uint64, c int) directory.ArchiveUse {
			return directory.ArchiveUse{Volume: id, Version: v, Bytes: int64(c)}
		}),
		"project_join": sampleOf(func(_ uint64, c int) directory.ProjectJoin {
			return directory.ProjectJoin{Pair: "00000000000000a1-00000000000000a2", Undone: c == 0}
		}),
		"project_revision": sampleOf(func(v uint64, c int) settings.Revision {
			return settings.Revision{ID: shop.ID, Version: v, Project: &directory.Project{ID: shop.ID, Name: word(c), Patterns: shop.Patterns}}
		}),
		"templates": sampleOf(func(_ uint64, c int) directory.TemplateList {
			return directory.TemplateList{ID: directory.TemplatesID, Templates: []directory.Template{{Volume: id, Snapshot: word(c)}}}
		}),
		"archive": sampleOf(func(_ uint64, c int) backupmeta.Archive { return archiveAt(word(c)) }),
		"follow": sampleOf(func(_ uint64, c int) backupmeta.Follow {
			return backupmeta.Follow{ID: "x", URL: word(c), Stopped: c > 0}
		}),
		"restore": sampleOf(func(v uint64, c int) backupmeta.Restore {
			return backupmeta.Restore{Job: "1", Version: v, Body: directory.Encode(word(c))}
		}),
		"share": sampleOf(func(_ uint64, c int) sharemeta.Share {
			return sharemeta.Share{Volume: id, Definition: &sharemeta.ShareDefinition{Serial: word(c)}}
		}),
		"share_stranded": sampleOf(func(v uint64, c int) sharemeta.Stranded {
			return sharemeta.Stranded{Volume: id, Version: v, Shares: []sharemeta.StrandedShare{{Serial: word(c)}}}
		}),
		"share_state": sampleOf(func(v uint64, c int) sharemeta.ShareState {
			return sharemeta.ShareState{Volume: id, Number: v, Data: []byte(word(c))}
		}),
	}
}

func parseEntry(t *testing.T, text string) (e directory.Entry) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &e); err != nil {
		t.Fatal(err)
	}
	return e
}

func TestEveryKindHasASample(t *testing.T) {
	defined := 0
	definition := regexp.MustCompile(`Define\((directory\.)?Kind\[`)
	source := os.DirFS("../..")
	err := fs.WalkDir(source, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(source, path)
		defined += len(definition.FindAll(text, -1))
		return err
	})
	if got := slices.Sorted(maps.Keys(samples())); err != nil || len(got) != defined || !slices.Equal(got, directory.Kinds()) {
		t.Errorf("the samples are %q; the source defines %d kinds, and this test links %q; error: %v", got, defined, directory.Kinds(), err)
	}
}

func TestEveryKindSurvivesPartitions(t *testing.T) {
	all := samples()
	all["unknown"] = sample{entry: func(version uint64, content int) directory.Entry {
		return parseEntry(t, fmt.Sprintf(`{"eleventh": {"id":"x", "version":%d, "content":["<", %d]}}`, version, content))
	}}
	all["joins and retirements"] = sampleOf(func(_ uint64, c int) directory.Server {
		states := []directory.ServerState{directory.Invited, directory.Invited, directory.Retired}
		return directory.Server{ID: record.MustServerID("d"), Standing: directory.Standing{Change: 1, State: states[c]},
			Profile: directory.Profile{Addr: fmt.Sprint("d:", c)}}
	})
	for name, s := range all {
		run := func(story string, play func(*world, sample)) {
			t.Run(name+"/"+story, func(t *testing.T) { inWorld(t, 3, func(w *world) { play(w, s) }) })
		}
		run("all sides write", allSidesWrite)
		if s.change != nil {
			run("a minority has a failed change", minorityHasFailedChange)
			run("a command is overtaken", commandIsOvertaken)
			run("a server has missed changes", serverHasMissedChanges)
		}
	}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// heal repairs all links, and checks that the servers then agree, also on disk, and have the wanted entry.
func (w *world) heal(want directory.Entry) {
	w.t.Helper()
	synctest.Wait()
	for _, n := range w.nodes {
		n.loses.Store(nil)
		n.connect(true, w.nodes...)
	}
	for _, n := range w.nodes {
		w.must(n.Flush(w.t.Context()))
		stored, err := Read("/", n.files)
		w.must(err)
		if got, _ := stored.Get(want.Key()); directory.CompareEncoded(got, want) != 0 || stored.Digest() != w.nodes[0].Metadata().Digest() {
			w.t.Fatalf("%s has %s among %d entries, want %s among %d", n.id, directory.Encode(got), stored.Len(), directory.Encode(want), w.nodes[0].Metadata().Len())
		}
	}
}

// mute loses all requests of n, although its links stay up.
func (n *node) mute() {
	synctest.Wait()
	n.loses.Store(new(func(*Request) bool { return true }))
}

func allSidesWrite(w *world, s sample) {
	r := rand.New(rand.NewPCG(1, 0))
	for round := range uint64(10) {
		version := 3*round + 1
		want := s.entry(version, 0)
		w.must(w.nodes[0].Put(want))
		for range 5 {
			n := w.nodes[r.IntN(3)]
			n.connect(false, w.nodes...)
			n.connect(true, w.nodes[r.IntN(3)])
			e := s.entry(version+r.Uint64N(2), r.IntN(3))
			w.must(n.Put(e))
			want = e.Merge(want)
		}
		w.heal(want)
		newest := s.entry(version+2, 0)
		w.must(w.nodes[r.IntN(3)].Put(newest))
		w.heal(newest)
	}
}

// Bug: a stop of following, or a cordon, that had missed its majority overrode a later, successful command.
func minorityHasFailedChange(w *world, s sample) {
	a := w.nodes[0]
	for range 2 { // first without an earlier value
		_, err := s.change(a, 2, a.mute)
		if few, ok := errors.AsType[*directory.NoMajorityError](err); !ok || !few.Stored {
			w.t.Fatalf("got %v, want an unknown outcome", err)
		}
		_, err = s.change(a, 2, func() {})
		if few, ok := errors.AsType[*directory.NoMajorityError](err); !ok || few.Stored {
			w.t.Fatalf("got %v, want a refusal", err)
		}
		a.connect(false, w.nodes...)
		want, err := s.change(w.nodes[1], 0, func() {})
		w.must(err)
		w.heal(want)
	}
}

// The rival's promise is all that the first command can learn of.
func commandIsOvertaken(w *world, s sample) {
	a, b := w.nodes[0], w.nodes[1]
	var want directory.Entry
	_, err := s.change(a, 2, func() {
		synctest.Wait()
		a.connect(false, b)
		want, _ = s.change(b, 0, b.mute)
	})
	if !errors.Is(err, ErrOvertaken) || !errors.Is(err, ErrStored) {
		w.t.Errorf("got %v, want an unknown outcome", err)
	}
	w.heal(want)
}

// Server b asks for the number under which a has stored its failed change, and has the higher token.
func serverHasMissedChanges(w *world, s sample) {
	a, b := w.nodes[0], w.nodes[1]
	a.connect(false, b)
	a.random.Store(3)
	b.random.Store(7)
	if _, err := s.change(a, 2, a.mute); err == nil || b.Metadata().Len() > 0 {
		w.t.Fatalf("got %v, and b has %d entries", err, b.Metadata().Len())
	}
	want, err := s.change(b, 0, func() {})
	w.must(err)
	w.heal(want)
}

func TestNewKindsSuitServersThatDoNotKnowThem(t *testing.T) {
	firstKinds := strings.Fields("archive credential follow projects restore revoked server share share_state volume") // every server knows these
	for name, s := range samples() {
		if slices.Contains(firstKinds, name) {
			continue
		}
		disguised := func(e directory.Entry) directory.Entry {
			return parseEntry(t, strings.Replace(string(directory.Encode(e)), name, "x"+name, 1))
		}
		for i := range 9 {
			a := s.entry(2, 1)
			b := s.entry(uint64(1+i/3), i%3)
			want := disguised(a.Merge(b))
			if got := disguised(a).Merge(disguised(b)).Merge(want); directory.CompareEncoded(got, want) != 0 || got.Key() != "x"+a.Key() {
				t.Errorf("such a server keeps %s under %q, want %s", directory.Encode(got), got.Key(), directory.Encode(want))
			}
		}
	}
}

// Bug: one entry of a later release made a server reject the whole message.
func TestEntryOfALaterReleaseIsKeptAndForwarded(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		const later = `{"eleventh":{"version":1,"z":1,"a":18446744073709551615}}`
		var q Request
		w.must(json.Unmarshal([]byte(`{"entries":[{"follow":{"id":"x","url":"u","version":1}},`+later+`,{"twelfth":7}]}`), &q))
		_, err := w.nodes[0].Serve(w.t.Context(), w.nodes[1].id, &q)
		w.must(err)
		w.heal(parseEntry(t, later))
		last := w.nodes[2].Metadata()
		if got, _ := last.Get("eleventh/"); string(directory.Encode(got)) != later || last.Len() != 3 {
			t.Errorf("got %s among %d entries", directory.Encode(got), last.Len())
		}
	})
}

func TestMalformedEntriesAreRefused(t *testing.T) {
	for _, text := range []string{`{}`, `null`, `{"volume":null}`, `{"a":{},"b":{}}`, `{"format":2}`, `{"follow x":{}}`, `{"a":"` + strings.Repeat("x", 64<<10) + `"}`} {
		if parseEntry(t, text).Check() == nil {
			t.Errorf("%.40s passes", text)
		}
	}
}
