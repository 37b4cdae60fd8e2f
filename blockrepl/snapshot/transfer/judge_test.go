package transfer

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	a, b, c = record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("c")
	monday  = snapshot.Snapshot{Name: "monday", Seq: 5}
)

// draining returns a's survey at number 10, while c replaces b. Each word describes one of the three: it has monday,
// lacks it, has it damaged, or is silent. A suffix adds that it cannot fetch.
func draining(words string) *pollResult {
	s := &pollResult{self: a, floor: 10, reports: map[record.ServerID]*Report{}, roster: &roster.Roster{}}
	s.roster.Move = roster.Move{From: b, To: c, Cause: roster.Drain}
	ids := []record.ServerID{a, b, c}
	for i, word := range strings.Fields(words) {
		s.roster.InSync = append(s.roster.InSync, roster.Server{ID: ids[i]})
		word, suffix, _ := strings.Cut(word, ",")
		r, snap := &Report{Applied: 10, Copies: ids}, monday
		if snap.Damaged = word == "damaged"; suffix == "stuck" {
			r.Stuck = "no space"
		}
		switch word {
		case "silent":
			continue
		case "lacks":
			r.Missing = []snapshot.Snapshot{snap}
		default:
			r.Have = []snapshot.Snapshot{snap}
		}
		s.reports[ids[i]] = r
	}
	return s
}

func TestMoveWaitsForEverySnapshotThatCanArrive(t *testing.T) {
	for words, want := range map[string]moveWait{
		"has has has":             {},
		"lacks lacks lacks":       {},
		"damaged damaged damaged": {},
		"has has lacks":           {why: "c is still fetching snapshot monday"},
		"has has damaged":         {why: "c is still fetching snapshot monday"},
		"has silent has":          {why: "b has not listed its snapshots yet"},
		"has has lacks,stuck":     {"c cannot fetch snapshot monday: no space", "repair the cause on c, or remove snapshots that you no longer need"},
	} {
		if got := draining(words).moveWait(); got != want {
			t.Errorf("%s: %q, want %q", words, got, want)
		}
	}
}

func TestResyncWaitsForTheOnlyIntactContent(t *testing.T) {
	for words, want := range map[string]bool{ // c is out of sync
		"has has has":             false,
		"lacks lacks has":         true,
		"lacks lacks damaged":     true,
		"lacks has has":           false,
		"damaged damaged has":     true,
		"damaged lacks has":       true,
		"damaged has has":         false,
		"damaged damaged damaged": true,
		"lacks damaged has":       true,
		"damaged damaged lacks":   false,
	} {
		s := draining(words)
		s.roster.InSync = s.roster.InSync[:2]
		ev := s.spare()
		if waits := ev.All && !slices.Contains(ev.Except, c); waits != want {
			t.Errorf("%s: the resync of c waits: %v, want %v", words, waits, want)
		}
	}
}

// Bug: after a crash the image lags behind a recent snapshot until its first reader comes, and the resync came first.
func TestResyncWaitsForAServerThatMustRedoItsSnapshot(t *testing.T) {
	s := draining("lacks lacks has")
	s.roster.InSync, s.reports[c].Applied = s.roster.InSync[:2], monday.Seq-1
	if ev := s.spare(); !ev.All || slices.Contains(ev.Except, c) {
		t.Errorf("got %+v, want the resync of c to wait", ev)
	}
}

// Bug: a server that was excluded because it needed a resync got that before the next survey.
func TestLastHolderIsSparedWhileItIsStillInSync(t *testing.T) {
	if ev := draining("lacks lacks has").spare(); !ev.All || slices.Contains(ev.Except, c) || !slices.Contains(ev.Except, b) {
		t.Errorf("got %+v, want only the resync of c to wait", ev)
	}
}

func TestOnlyAnUpToDateListCounts(t *testing.T) {
	for name, change := range map[string]func(*Report){
		"lags":                  func(r *Report) { r.Applied-- },
		"follows another epoch": func(r *Report) { r.Epoch.Counter++ },
		"is being resynced":     func(r *Report) { r.Resyncing = true },
	} {
		s := draining("has has has")
		if change(s.reports[b]); s.current(s.reports[b]) || !s.current(s.reports[c]) {
			t.Errorf("the list of a server that %s counts", name)
		}
	}
}

func TestSnapshotThatAPeerHasRemovedIsNotLost(t *testing.T) {
	s := draining("lacks lacks lacks")
	if !s.wants()[0].lost {
		t.Error("no copy has it, but it is not lost")
	}
	s.reports[b].Missing, s.reports[b].Applied = nil, 11
	if s.wants()[0].lost {
		t.Error("it is lost although its removal may be on the way")
	}
}

func TestSnapshotThatKeepsBeingDroppedWaitsLongerEachTime(t *testing.T) {
	at := time.Unix(1000, 0)
	for fetched, wait := range map[int]time.Duration{1: 0, 2: againMin, 4: 4 * againMin, 100: againMax} {
		tr := tries{fetched: fetched, at: at}
		if tr.isBackingOff(at.Add(wait)) || wait > 0 && !tr.isBackingOff(at.Add(wait-1)) {
			t.Errorf("after %d arrivals the wait is not %v", fetched, wait)
		}
	}
}

func TestDamagedPageIsRefused(t *testing.T) {
	good := (&page{next: 8192, bytes: 100, recs: []*record.Record{record.NewWrite(4096, []byte("old content"))}}).encode(record.VolumeID{1})
	if p, err := decodePage(good); err != nil || p.next != 8192 || p.bytes != 100 || len(p.recs) != 1 {
		t.Fatalf("decoded %+v: %v", p, err)
	}
	for i := range good {
		good[i] ^= 1
		if _, err := decodePage(good); err == nil {
			t.Errorf("a flipped bit in byte %d passes", i)
		}
		good[i] ^= 1
	}
}

// Bug: each of two copies was resynced because the other had the snapshot.
func TestTwoHoldersDoNotRelyOnEachOther(t *testing.T) {
	if ev := draining("lacks has has").spare(); !ev.All || !slices.Equal(ev.Except, []record.ServerID{a, c}) {
		t.Errorf("got %+v, want the resync of b to wait", ev)
	}
}

func TestSilentServerMayBeTheLastWithAnIntactSnapshot(t *testing.T) {
	for words, want := range map[string]int{"has lacks silent": 0, "lacks has silent": 0, "lacks lacks silent": 1, "damaged damaged silent": 1} {
		if got := draining(words).lostWithout(c); len(got) != want {
			t.Errorf("%s: without c, %v are lost, want %d", words, got, want)
		}
	}
}

// Bug: a former copy was set aside with the last content of a snapshot, if it had not redone its records yet.
func TestFormerCopyStaysUntilItHasRedoneItsSnapshot(t *testing.T) {
	s := draining("has lacks silent")
	s.own().Applied, s.reports[b].Copies = monday.Seq-1, []record.ServerID{b, c}
	if len(s.neededHere()) != 1 {
		t.Error("the snapshot is not needed")
	}
}

// withoutFailures is a volume whose evicted servers do not answer.
type withoutFailures struct{ Volume }

func (withoutFailures) FailedOn(context.Context, []record.ServerID, time.Duration) (_, _ []record.ServerID) {
	return nil, nil
}

// Bug: the snapshot stayed lost, so the server was rebuilt if it came back without its disk.
func TestFormerCopyThatIsAddedAgainMayHaveALostSnapshot(t *testing.T) {
	k := &Manager{v: withoutFailures{}, former: []record.ServerID{c}}
	for words, want := range map[string][]record.ServerID{"lacks lacks silent": {c}, "lacks silent lacks": nil} {
		if got, _ := k.unreadCopies(t.Context(), draining(words)); !slices.Equal(got, want) {
			t.Errorf("%s: %v may have it, want %v", words, got, want)
		}
	}
}

// Bug: a former copy left with blocks that the members lacked, because other blocks of its snapshot were damaged.
func TestDamagedFormerCopyStaysUntilAMemberHasTriedIt(t *testing.T) {
	for needed, tried := range []exhausted{{{id: a, seq: monday.Seq}: time.Unix(1, 0)}, {}} {
		s := draining("damaged damaged silent")
		r := s.reports[b]
		r.Copies = []record.ServerID{b, c}
		if len(s.neededHere()) > 0 {
			t.Error("the copy stays for a member that lists nothing as untried")
		}
		sent, err := json.Marshal(tried.untried(r.Have, []record.ServerID{a}))
		if err != nil || json.Unmarshal(sent, &r.Untried) != nil || len(s.neededHere()) != needed {
			t.Errorf("with %s untried, %d snapshots are needed, want %d: %v", sent, len(s.neededHere()), needed, err)
		}
	}
}
