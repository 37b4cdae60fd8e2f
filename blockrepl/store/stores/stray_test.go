package stores

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestLogIsSupersededOnlyByAMoveOrByOtherCopies(t *testing.T) {
	a, b := roster.Server{ID: record.MustServerID("a")}, roster.Server{ID: record.MustServerID("b")}
	alone := func(l *logState) { l.hard.State.InSync = []roster.Server{a} }
	behind := func(l *logState) { l.last = 49 }
	source, target := datadir.Transit{From: "stray", To: "used"}, datadir.Transit{From: "used", To: "stray"}
	for name, row := range map[string]struct {
		change func(used *logState)
		mark   datadir.Transit
		want   bool
	}{
		"rebuilt from a peer":     {change: func(*logState) {}, want: true},
		"still being rebuilt":     {change: func(l *logState) { l.hard.Resync = &saved.Resync{} }},
		"has run on alone":        {change: alone},
		"behind":                  {change: behind},
		"in the same roster":      {change: func(l *logState) { l.hard.State.Number-- }},
		"moved":                   {alone, source, true},
		"older than the move":     {behind, source, false},
		"move given up":           {behind, target, true},
		"move given up, and lost": {func(l *logState) { l.hard.DistrustReason = "lost" }, target, false},
	} {
		used := logState{store: "used", hard: votedState(), last: 60}
		used.hard.State.Number++
		used.hard.State.Members, used.hard.State.InSync = []roster.Member{{Server: a}, {Server: b}}, []roster.Server{a, b}
		row.change(&used)
		if got := used.supersedes(&logState{store: "stray", hard: votedState(), last: 50, transit: row.mark}, a.ID); got != row.want {
			t.Errorf("%s: got %v, want %v", name, got, row.want)
		}
	}
}

func TestLogExpiresOnlyIfItCannotHaveTheOnlyWrites(t *testing.T) {
	a, b := roster.Server{ID: record.MustServerID("a")}, roster.Server{ID: record.MustServerID("b")}
	log := func(distrust string, inSync ...roster.Server) *logState {
		l := &logState{hard: votedState(), last: 50}
		l.hard.DistrustReason, l.hard.State.Members, l.hard.State.InSync = distrust, []roster.Member{{Server: a}, {Server: b}}, inSync
		return l
	}
	for name, row := range map[string]struct {
		stray, used *logState
		want        bool
	}{
		"no copy":          {log("", a), nil, false},
		"single copy":      {log("", a), log("", a), false},
		"distrusted copy":  {log("", a), log("lost", a, b), false},
		"copy with a peer": {log("", a), log("", a, b), true},
		"distrusted log":   {log("lost", a), nil, true},
		"unreadable log":   {nil, nil, false},
	} {
		if got := mayExpire(row.stray, row.used, a.ID); got != row.want {
			t.Errorf("%s: got %v, want %v", name, got, row.want)
		}
	}
}

func TestLogFromBeforeAnInitStays(t *testing.T) {
	a, b := roster.Server{ID: record.MustServerID("a")}, roster.Server{ID: record.MustServerID("b")}
	stray, used := &logState{store: "stray", hard: votedState(), last: 50}, &logState{store: "used", hard: votedState(), last: 60}
	used.hard.State.Number++
	used.hard.State.Members, used.hard.State.InSync = []roster.Member{{Server: a}, {Server: b}}, []roster.Server{a, b}
	for settings, want := range map[roster.Settings]bool{"": true, roster.InitSettings(7): false} {
		used.hard.State.Settings = settings
		if superseded, expires := used.supersedes(stray, a.ID), mayExpire(stray, used, a.ID); superseded != want || expires != want {
			t.Errorf("with %q the log is superseded: %v, and expires: %v", settings, superseded, expires)
		}
	}
}
