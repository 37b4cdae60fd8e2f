package terms

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// hour returns a time. Hour 0 is the zero time, which a query takes for "newest".
func hour(n int) time.Time {
	if n == 0 {
		return time.Time{}
	}
	return time.Date(2026, 1, 1, n, 0, 0, 0, time.UTC)
}

func id(n byte) record.VolumeID { return record.VolumeID{n} }

// life builds a volume, whose last sign of life is its last event.
type life struct {
	Volume
	naming Naming
}

func created(n byte, name string, at int) *life {
	l := &life{Volume{ID: id(n), Cluster: "lab"}, Naming{Name: name}}
	return l.record(at)
}

func (l *life) record(at int) *life {
	l.Events = Record(l.Events, l.naming, hour(at))
	l.naming.Change++
	return l.seen(at)
}

func (l *life) seen(at int) *life {
	l.Seen = hour(at)
	return l
}

func (l *life) renamed(name string, at int) *life {
	l.naming.Name, l.naming.Removed = name, false
	return l.record(at)
}

func (l *life) removed(at int) *life {
	l.naming.Removed = true
	return l.record(at)
}

func (l *life) from(cause Cause, origin byte, at int) *life {
	l.Events = Merge(l.Events, []Event{{Cause: cause, Time: hour(at), Origin: Origin{id(origin), 7}}})
	return l.seen(at)
}

// activated makes it a generation of volume 1's family. yielded may be 0.
func (l *life) activated(origin byte, generation, yielded, at int) *life {
	l.Family = id(1)
	l.Events = Merge(l.Events, []Event{{Cause: Activated, Time: hour(at), Origin: Origin{id(origin), 7}, Generation: generation, Since: 50, Yielded: hour(yielded)}})
	return l.seen(at)
}

func (l *life) with(change func(*Volume)) *life {
	change(&l.Volume)
	return l
}

// old makes it a volume as 0.4.0 describes it: with only its last name and its last origin.
func (l *life) old() *life {
	last, _ := lastNaming(l.Events)
	f := Facts{Naming: Naming{last.Change, last.Name, last.Cause == Removed}, Created: l.Events[0].Time, RemovedAt: last.Time, Written: l.Seen}
	if e := l.Events[len(l.Events)-1]; e != last {
		e.Yielded = time.Time{}
		f.Origin = []Event{e}
	}
	l.Events = Complete(nil, f)
	return l
}

func history(lives ...*life) *History {
	var volumes []Volume
	for _, l := range lives {
		volumes = append(volumes, l.Volume)
	}
	return New(volumes, Words{func(t time.Time) string { return t.Format("15h") }, func(name string) bool { return strings.HasSuffix(name, ".partial") }})
}

func outcome(a Answer, err error) string {
	switch {
	case errors.Is(err, ErrSeveral):
		return "several"
	case err != nil:
		return "none"
	}
	return fmt.Sprint(a.Volume[0])
}

func TestNameAndTimeGiveTheVolumeThatClientsSaw(t *testing.T) {
	empty, absent := func(v *Volume) { v.Unwritten = true }, func(v *Volume) { v.Absent = true }
	far := func(v *Volume) { v.Cluster = "far" }
	// A question is NAME@HOUR=ANSWER. A NAME that is a digit stands for that volume's id.
	for _, c := range []struct {
		story     string
		lives     []*life
		questions string
	}{
		{"failover and the way back", []*life{created(1, "db", 1).activated(2, 2, 6, 8), created(2, "db", 2).activated(1, 1, 0, 4)},
			"db@3=1 db@4=2 db@7=2 db@8=1 db@0=1 1@5=1 1@7=2 2@3=1 2@9=2"},
		{"the same in an archive of 0.4.0", []*life{created(1, "db", 1).activated(2, 2, 6, 8).old(), created(2, "db", 2).activated(1, 1, 0, 4).old()},
			"db@3=1 db@5=2 db@9=1 db@0=1"},
		{"0.4.0 has forgotten the first of three activations", []*life{created(1, "db", 1).activated(2, 2, 6, 8).old(), created(2, "db", 2).activated(1, 1, 0, 4).activated(1, 3, 9, 11).old()},
			"db@5=several db@9=1 db@12=2 2@5=2"},
		{"the second site has another archive", []*life{created(1, "db", 1).activated(2, 2, 6, 8)}, "db@3=1 db@7=several 1@7=several db@9=1"},
		{"it has left a note in this one", []*life{created(1, "db", 1), created(2, "db", 2).activated(1, 1, 0, 4).with(absent)}, "db@3=1 db@5=several 1@5=1 db@0=1 2@0=none"},
		{"two standbys are activated", []*life{created(1, "db", 1), created(2, "db", 2).activated(1, 1, 0, 6), created(3, "db", 2).activated(1, 1, 0, 4).seen(9)},
			"db@3=1 db@5=3 db@7=2 db@0=2 3@7=3"},
		{"the successor is renamed", []*life{created(1, "db", 1), created(2, "db", 2).activated(1, 1, 0, 4).renamed("orders", 6)},
			"db@3=1 db@5=2 db@7=none db@0=none orders@3=1 orders@0=2"},
		{"the successor is removed", []*life{created(1, "db", 1), created(2, "db", 2).activated(1, 1, 0, 4).removed(6)}, "db@0=2 db@7=2"},
		{"a swap", []*life{created(1, "db", 1).renamed("tmp", 4).renamed("new", 6), created(2, "new", 2).renamed("db", 5)},
			"db@3=1 db@4=none db@5=2 db@0=2 new@3=2 new@7=1 tmp@4=1 tmp@0=none"},
		{"a rename", []*life{created(1, "db", 1).renamed("orders", 4)}, "db@3=1 db@5=none db@0=none orders@3=1"},
		{"an undelete between namesakes", []*life{created(1, "db", 1).removed(3).renamed("db", 7), created(2, "db", 4).removed(6)},
			"db@2=1 db@3=none db@5=2 db@8=1 db@0=1"},
		{"the same in an archive of 0.4.0", []*life{created(1, "db", 1).removed(3).renamed("db", 7).old(), created(2, "db", 4).removed(6).old()}, "db@2=1 db@5=2 db@8=1"},
		{"two removed namesakes", []*life{created(1, "db", 1).removed(3), created(2, "db", 4).removed(6)}, "db@2=1 db@5=2 db@0=several"},
		{"the later namesake was renamed", []*life{created(1, "db", 1).removed(3), created(2, "db", 4).renamed("x", 6)}, "db@0=several"},
		{"restored after a loss", []*life{created(1, "db", 1), created(2, "db.partial", 3).from(Restored, 1, 4).renamed("db", 5)}, "db@4=1 db@5=2 db@0=2 2@4=1"},
		{"restored twice from the first", []*life{created(1, "db", 1), created(2, "db", 3).from(Restored, 1, 4), created(3, "db", 6).from(Restored, 1, 7)},
			"db@3=1 db@6=2 db@0=3"},
		{"restored beside the living", []*life{created(1, "db", 1).seen(9), created(2, "db", 3).from(Restored, 1, 4)}, "db@2=1 db@5=several db@0=several"},
		{"moved", []*life{created(1, "db", 1).seen(6), created(2, "db", 3).from(Restored, 1, 4).seen(9)}, "db@3=1 db@5=several db@0=several"},
		{"moved, and the old one is removed", []*life{created(1, "db", 1).removed(6), created(2, "db", 3).from(Restored, 1, 4).seen(9)}, "db@5=several db@0=several"},
		{"moved, and the new one is removed", []*life{created(1, "db", 1).seen(6), created(2, "db", 3).from(Restored, 1, 4).removed(9)}, "db@0=several"},
		{"a rehearsal beside an idle volume", []*life{created(1, "db", 1).seen(9), created(2, "db", 3).from(Restored, 1, 4).seen(6)}, "db@0=several"},
		{"a rehearsal ends with the idle volume", []*life{created(1, "db", 1).seen(4), created(2, "db", 3).from(Restored, 1, 4)}, "db@0=several"},
		{"lost during a long rehearsal", []*life{created(1, "db", 1).seen(8), created(2, "db", 3).from(Restored, 1, 4).seen(9)}, "db@2=1 db@5=several db@0=several"},
		{"removed after a rehearsal", []*life{created(1, "db", 1).removed(8), created(2, "db", 3).from(Restored, 1, 4).seen(5)}, "db@2=1 db@9=several db@0=several 1@0=1"},
		{"renamed after a rehearsal", []*life{created(1, "db", 1).renamed("old", 8), created(2, "db", 3).from(Restored, 1, 4).with(far)}, "db@0=several old@0=1"},
		{"its standby is removed after a rehearsal", []*life{created(1, "db", 1).seen(6), created(2, "db", 3).from(Restored, 1, 4).seen(7), created(3, "db", 2).activated(1, 1, 0, 6).removed(8)},
			"db@0=several"},
		{"removed after a rehearsal, and restored", []*life{created(1, "db", 1).removed(8), created(2, "db", 3).from(Restored, 1, 4), created(3, "db", 9).from(Restored, 1, 9)}, "db@0=3"},
		{"a copy in another cluster", []*life{created(1, "db", 1).seen(6), created(2, "db", 3).from(Restored, 1, 4).seen(9).with(func(v *Volume) { v.Cluster = "test" })},
			"db@0=several"},
		{"moved to another cluster, and removed", []*life{created(1, "db", 1).seen(6), created(2, "db", 3).from(Restored, 1, 4).removed(8).with(far)},
			"db@2=1 db@7=several db@9=several db@0=several 1@0=1 2@0=2"},
		{"moved, and renamed", []*life{created(1, "db", 1).seen(6), created(2, "db", 3).from(Restored, 1, 4).renamed("old", 8)}, "db@0=several old@0=2"},
		{"the removed one is restored again", []*life{created(1, "db", 1).seen(6), created(2, "db", 3).from(Restored, 1, 4).removed(8).with(far), created(3, "db", 9).from(Restored, 2, 9).with(far)},
			"db@0=3"},
		{"a rehearsal is removed", []*life{created(1, "db", 1).seen(9), created(2, "db", 3).from(Restored, 1, 4).removed(8)}, "db@9=1 db@0=1"},
		{"an unrelated namesake is removed", []*life{created(1, "db", 1).seen(6), created(2, "db", 3).from(Restored, 9, 4).removed(8).with(far)}, "db@0=1"},
		{"restored under another name", []*life{created(1, "db", 1), created(2, "old", 3).from(Restored, 1, 4)}, "db@5=1 db@0=1 old@5=2"},
		{"recovered", []*life{created(1, "db", 1), created(2, "db", 4).from(Recovered, 1, 4)}, "db@3=1 db@5=2 db@0=2"},
		{"a clone is another disk", []*life{created(1, "db", 1), created(2, "test", 4).from(Cloned, 1, 4)}, "2@3=2 db@0=1"},
		{"an import goes live", []*life{created(1, "db", 1).removed(4), created(2, "db.partial", 2).renamed("db", 5)}, "db@3=1 db@5=2"},
		{"a rebuilt cluster has an empty vol0", []*life{created(1, "vol0", 1), created(2, "vol0", 4).with(empty)}, "vol0@0=1 vol0@5=1"},
		{"an empty volume awaits the restore", []*life{created(1, "db", 1).removed(3), created(2, "db", 4).with(empty)}, "db@0=1 db@5=2"},
	} {
		h := history(c.lives...)
		for question := range strings.FieldsSeq(c.questions) {
			var name, want string
			var at int
			if _, err := fmt.Sscan(strings.NewReplacer("@", " ", "=", " ").Replace(question), &name, &at, &want); err != nil {
				t.Fatal(err)
			}
			if len(name) == 1 {
				name = id(name[0] - '0').String()[:8]
			}
			if a, err := h.Resolve(Query{Name: name, Time: hour(at)}); outcome(a, err) != want {
				t.Errorf("%s: %s: got %s (%v)", c.story, question, outcome(a, err), err)
			}
		}
	}
}

func TestAnswersAndRefusalsNameTheOtherVolumes(t *testing.T) {
	h := history(created(1, "db", 1).seen(9), created(2, "db", 2).activated(1, 1, 0, 4))
	a, err := h.Resolve(Query{Name: "db", Time: hour(5)})
	if err != nil || a.Least != 50 || len(a.Others) != 1 || !strings.Contains(a.Notes[0], "--source 01000000") {
		t.Errorf("the winner: %+v, %v", a, err)
	}
	a, err = h.Resolve(Query{Name: id(1).String()})
	if err != nil || a.Latest != id(2) || len(a.Notes) != 1 || !strings.Contains(a.Notes[0], "--source 02000000") {
		t.Errorf("the other side: %+v, %v", a, err)
	}
	a, err = history(created(1, "db", 1), created(2, "db", 3).from(Restored, 1, 3).removed(5)).Resolve(Query{Name: "db"})
	if err != nil || a.Volume != id(2) || len(a.Notes) != 1 || !strings.Contains(a.Notes[0], "--source 01000000") {
		t.Errorf("restored and removed: %+v, %v", a, err)
	}
	a, err = history(created(1, "db", 1).removed(3)).Resolve(Query{Name: "db", Time: hour(4)})
	if err != nil || len(a.Notes) != 1 || !strings.Contains(a.Notes[0], "removed, at 03h") {
		t.Errorf("a time after the removal: %+v, %v", a, err)
	}
	_, err = history(created(1, "db", 1).removed(3), created(2, "db", 5)).Resolve(Query{Name: "db", Time: hour(4)})
	if want := "01000000, called db from 01h until 03h; 02000000, called db from 05h"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestOriginalThatKeepsItsNameNamesItsRestoredCopy(t *testing.T) {
	moved := func() *life {
		return created(2, "db", 3).from(Restored, 1, 4).with(func(v *Volume) { v.Cluster = "far" })
	}
	for story, c := range map[string]struct {
		restored *life
		query    Query
		named    bool
	}{
		"the original ran until the removal": {moved().removed(6), Query{}, true},
		"the old cluster is asked for":       {moved().seen(9), Query{Cluster: "lab"}, true},
		"a time before the move":             {moved().seen(9), Query{Time: hour(2)}, false},
	} {
		got := history(created(1, "db", 1).seen(6), c.restored).Names(c.query)
		if len(got) != 1 || got[0].Volume != id(1) || strings.Contains(fmt.Sprint(got[0].Notes), "--source 02000000") != c.named {
			t.Errorf("%s: got %+v", story, got)
		}
	}
}

func TestSwapInAnOldArchiveIsConfirmedByTheBackups(t *testing.T) {
	h := history(created(1, "db", 1).renamed("tmp", 4).renamed("new", 6).old(), created(2, "new", 2).renamed("db", 5).old())
	q := Query{Name: "db", Time: hour(3)}
	a, err := h.Resolve(q)
	if err != nil || h.Confirm(q, &a, "db") != nil {
		t.Fatalf("backups that show the wanted name: %v, %v", err, h.Confirm(q, &a, "db"))
	}
	if err := h.Confirm(q, &a, "new"); !errors.Is(err, ErrSeveral) || !strings.Contains(err.Error(), "01000000") {
		t.Errorf("backups that show another name: %v", err)
	}
	q.Time = hour(7)
	if a, err = h.Resolve(q); err != nil || h.Confirm(q, &a, "new") != nil {
		t.Errorf("a time after the swap: %v, %v", err, h.Confirm(q, &a, "new"))
	}
}

func TestNamesListsEachNameOnceAndWhyNotExplainsTheRest(t *testing.T) {
	h := history(created(1, "db", 1), created(2, "db", 2).activated(1, 1, 0, 4).with(func(v *Volume) { v.Cluster = "far" }),
		created(3, "a", 1).renamed("b", 5), created(4, "gone", 1).removed(5), created(5, "x.partial", 1), created(6, "young", 6),
		created(7, "moved", 6).from(Restored, 99, 6))
	for q, want := range map[*Query]string{
		{}:                              "b=3 db=2 moved=7 young=6",
		{Time: hour(3)}:                 "a=3 db=1 gone=4 moved=none",
		{Time: hour(3), Cluster: "far"}: "db=1 gone=4",
		{Time: hour(3), Cluster: "lab"}: "a=3 db=1 gone=4 moved=none",
		{Time: hour(4), Cluster: "far"}: "db=2",
	} {
		var got []string
		for _, holder := range h.Names(*q) {
			got = append(got, holder.Name+"="+outcome(holder.Answer, holder.Err))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%+v: got %v, want %s", q, got, want)
		}
	}
	for n, want := range map[byte]string{1: "02000000 has taken its place", 4: "removed at 05h", 5: "unfinished"} {
		if got := h.WhyNot(id(n), time.Time{}); !strings.Contains(got, want) {
			t.Errorf("volume %d: got %q, want %q", n, got, want)
		}
	}
	if got := h.WhyNot(id(6), hour(3)) + h.WhyNot(id(4), hour(3)); got != "it was created later, at 06h" {
		t.Errorf("at a time: got %q", got)
	}
}

func TestSnapshotsAndFallbacksFollowTheLineOfDescent(t *testing.T) {
	first := created(1, "db", 1).with(func(v *Volume) { v.Snapshots = []Snapshot{{"sunday", 2, 1}, {"monday", 5, 2}} })
	second := created(2, "db", 2).activated(1, 1, 0, 4).with(func(v *Volume) { v.Snapshots = []Snapshot{{"monday", 40, 2}, {"friday", 60, 3}} })
	h := history(first, second, created(3, "gone", 3).from(Restored, 1, 3).removed(4))
	for name, want := range map[string]string{"sunday": "1 2", "monday": "2 40", "never": "none 0"} {
		if a, err := h.Resolve(Query{Name: "db", Snapshot: name}); fmt.Sprint(outcome(a, err), " ", a.Number) != want {
			t.Errorf("%s: got %+v, %v; want %s", name, a, err, want)
		}
	}
	var got []string
	for _, d := range h.Dependents(id(1)) {
		got = append(got, fmt.Sprintf("%d@%s>%d", d.State.Volume[0], d.State.Snapshot, d.Fallback.Number))
	}
	if want := []string{"2@>7", "2@monday>5"}; !slices.Equal(got, want) {
		t.Errorf("got the dependents %v, want %v", got, want)
	}
}

func TestRecoveredVolumeDependsOnItsPredecessor(t *testing.T) {
	recovered := created(2, "db", 3).with(func(v *Volume) {
		v.Events = Merge(v.Events, []Event{{Cause: Recovered, Origin: Origin{Volume: id(1)}}})
	})
	h := history(created(1, "db", 1).removed(2), recovered)
	list := h.Dependents(id(1))
	if len(list) != 1 || list[0].State.Volume != id(2) || list[0].Fallback.Volume != id(1) {
		t.Fatalf("got the dependents %+v", list)
	}
	if from, ok := h.Fallback(&list[0].State); ok {
		t.Errorf("a restore would take %+v for the image", from)
	}
}

// Servers would otherwise replace each other's descriptions for ever.
func TestLogsConverge(t *testing.T) {
	recorded := created(1, "db", 1).renamed("orders", 4).Events
	f := Facts{Naming: Naming{Change: 2, Name: "orders"}, Created: hour(2), Written: hour(5)}
	derived := Complete(nil, f)
	if got := Complete(Merge(derived, recorded), f); !slices.Equal(got, recorded) || !slices.Equal(Merge(recorded, derived), recorded) {
		t.Errorf("recorded events do not replace derived ones: %+v", got)
	}
	f.Naming, f.Earlier, f.Written = Naming{Change: 3, Name: "shop"}, hour(5), hour(6) // a master of 0.4.0 has renamed it
	once := Complete(recorded, f)
	f.Written = hour(7)
	if again := Complete(Merge(once, recorded), f); len(once) != 3 || !slices.Equal(again, once) {
		t.Errorf("got %+v, and then %+v", once, again)
	}
	if got := Newest(created(1, "a", 1).renamed("b", 2).renamed("c", 3).from(Restored, 2, 1).Events, 2); len(got) != 3 || got[0].Name != "b" {
		t.Errorf("got the newest events %+v", got)
	}
}

// Bug: an operator got the data from before a switch of sites, because the second site's volume was in another project.
func TestNameIsRefusedWhileAHiddenVolumeHadIt(t *testing.T) {
	for want, h := range map[string]*History{
		"1 several 1":       history(created(1, "db", 1).activated(2, 2, 6, 8), created(2, "db", 2).activated(1, 1, 0, 4)),
		"1 several several": history(created(1, "db", 1), created(2, "db", 3).from(Restored, 1, 4)),
	} {
		h = h.Visible(func(v Volume) bool { return v.ID == id(1) }).Without(id(9))
		var got []string
		for _, at := range []int{3, 5, 0} {
			a, err := h.Resolve(Query{Name: "db", Time: hour(at)})
			got = append(got, outcome(a, err))
			if strings.Contains(fmt.Sprint(a.Notes, err), "02000000") {
				t.Errorf("the hidden volume is named: %v, %v", a.Notes, err)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}

func TestRestoredSnapshotFallsBackOnItsOriginal(t *testing.T) {
	h := history(created(1, "db", 1).with(func(v *Volume) { v.Snapshots = []Snapshot{{"same", 2, 100}, {"reused", 5, 200}} }),
		created(2, "db", 3).from(Restored, 1, 4).with(func(v *Volume) { v.Snapshots = []Snapshot{{"same", 9, 100}, {"reused", 20, 300}} }))
	if list := h.Dependents(id(1)); len(list) != 2 || list[1].State.Snapshot != "same" || list[1].Fallback.Number != 2 {
		t.Errorf("got the dependents %+v", list)
	}
}
