package membership

import (
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestCordonAndMaintenanceEndSeparately(t *testing.T) {
	now := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	cordon, hour := client.CordonRequest{}, client.CordonRequest{MaintenanceSeconds: 3600}
	undo, undoAll := client.CordonRequest{Undo: true}, client.CordonRequest{Undo: true, All: true}
	for name, c := range map[string]struct {
		requests []client.CordonRequest
		after    time.Duration
		want     client.Cordon
	}{
		"a cordon has no end":        {[]client.CordonRequest{cordon}, 999 * time.Hour, client.Cordon{Cordoned: true}},
		"maintenance":                {[]client.CordonRequest{hour}, time.Minute, client.Cordon{MaintenanceUntil: now.Add(time.Hour)}},
		"maintenance runs out":       {[]client.CordonRequest{hour}, time.Hour, client.Cordon{}},
		"a cordon outlasts it":       {[]client.CordonRequest{cordon, hour}, time.Hour, client.Cordon{Cordoned: true}},
		"uncordon ends both":         {[]client.CordonRequest{hour, cordon, undo}, 0, client.Cordon{}},
		"uncordon --all spares some": {[]client.CordonRequest{cordon, hour, undoAll}, 0, client.Cordon{Cordoned: true}},
	} {
		var e directory.Server
		for _, q := range c.requests {
			e.Cordon = cordoned(e.Cordon, &q, now)
		}
		if got := CordonAt(e, now.Add(c.after)); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// stamped returns e as the register stores it next.
func stamped(metadata *directory.Metadata, e directory.Server) directory.Server {
	kind := directory.KindOf[directory.Server]()
	kind.Ballots.Stamp(&e, kind.NextBallot(metadata, 0, e))
	return e
}

func TestStoredCordonSurvivesOtherWritersOfTheEntry(t *testing.T) {
	const stored = `{"server":{"id":"c","cordon":{"version":2,"lasting":true,"until":"2026-01-31T16:00:00Z"}}}`
	var cordon directory.Entry
	if err := json.Unmarshal([]byte(stored), &cordon); err != nil {
		t.Fatal(err)
	}
	want := directory.Cordon{Version: 2, Lasting: true, Until: time.Date(2026, 1, 31, 16, 0, 0, 0, time.UTC)}
	announced := directory.Server{ID: cordon.Server.ID, Profile: directory.Profile{Version: 7, Addr: "h:1"}} // as 0.3.0 would send it
	for _, e := range []directory.Entry{cordon.Merge(announced.Entry()), announced.Entry().Merge(cordon)} {
		if e.Server.Cordon != want || e.Server.Addr != "h:1" {
			t.Errorf("got %+v", e.Server)
		}
	}
	metadata, _ := new(directory.Metadata).Merge(cordon)
	gone := stamped(metadata, retired(*cordon.Server)).Entry().Merge(cordon)
	if gone.Server.State != directory.Retired || gone.Server.Cordon.Lasting || !gone.Overtakes(cordon) {
		t.Errorf("after the retirement: got %+v", gone.Server)
	}
}

func TestAllSelectsNeitherDoorsNorRetiredServers(t *testing.T) {
	entries := []directory.Server{{ID: record.MustServerID("a")}, {ID: record.MustServerID("d"), Profile: directory.Profile{Door: true}},
		retired(directory.Server{ID: record.MustServerID("r")})}
	if got, err := selectServers(entries, &client.CordonRequest{All: true}); err != nil || len(got) != 1 || got[0].ID != entries[0].ID {
		t.Errorf("got %v, %v", got, err)
	}
	if _, err := selectServers(entries, &client.CordonRequest{Servers: []string{"a", "r"}}); !errors.Is(err, ErrNoServer) {
		t.Errorf("a retired server: got %v", err)
	}
}

func TestRetirementClearsTheCordonOfAFailedCommand(t *testing.T) {
	failed := directory.Server{ID: a, Cordon: directory.Cordon{Version: 3, Lasting: true}}
	majority, _ := new(directory.Metadata).Merge(directory.EntryOf(directory.Promise{Setting: directory.ServerKey(a), Number: 3}))
	if got := stamped(majority, retired(directory.Server{ID: a})).Entry().Merge(failed.Entry()); got.Server.Cordon.Lasting {
		t.Errorf("got %+v", got.Server)
	}
}

func TestCordonOfALaterCommandIsNotTakenBack(t *testing.T) {
	metadata, _ := new(directory.Metadata).Merge(directory.Server{ID: a, Cordon: directory.Cordon{Version: 3}}.Entry())
	for version, want := range map[uint64]bool{2: false, 3: true} {
		if _, err := takenBack(metadata, []directory.Server{{ID: a}}, version); (err == nil) != want {
			t.Errorf("version %d: got %v", version, err)
		}
	}
}

// Bug: a cordon that was stored just after a retirement closed the next machine with that id.
func TestOnlyAReplacementInheritsTheCordon(t *testing.T) {
	for state, want := range map[directory.ServerState]bool{directory.Active: true, directory.Retired: false} {
		old := directory.Server{ID: a, Standing: directory.Standing{Change: 1, State: state}, Cordon: directory.Cordon{Version: 2, Lasting: true}}
		metadata, _ := new(directory.Metadata).Merge(old.Entry())
		if got := stamped(metadata, joined(old, a, "a:2")).Entry().Merge(old.Entry()); got.Server.Cordon.Lasting != want {
			t.Errorf("state %q: got %+v", state, got.Server)
		}
	}
}
