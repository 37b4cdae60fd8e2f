package events

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/journal/record"
)

func id(name string) record.ServerID { return record.MustServerID(name) }

// state is "EPOCH.MASTER/NUMBER members / in sync", such as "2.b/1 abc/bc".
func state(text string) *wire.State {
	var epoch, who string
	var number uint64
	if _, err := fmt.Sscanf(strings.Replace(text, "/", " ", 1), "%s %d %s", &epoch, &number, &who); err != nil {
		panic(err)
	}
	e, err := record.ParseEpoch(epoch)
	if err != nil {
		panic(err)
	}
	st := &wire.State{Roster: roster.Roster{Epoch: e, Number: number}, UUID: record.VolumeID{1}}
	members, inSync, _ := strings.Cut(who, "/")
	for _, m := range members {
		st.Members = append(st.Members, roster.Member{Server: roster.Server{ID: id(string(m))}, Role: roster.Copy, Votes: true})
	}
	for _, m := range inSync {
		st.InSync = append(st.InSync, roster.Server{ID: id(string(m))})
	}
	return st
}

func note(text string, args ...any) *replica.Note { return &replica.Note{Text: text, Args: args} }

func sentences(list []client.StateChange) (out []string) {
	for _, e := range list {
		out = append(out, string(e.Kind)+": "+e.Text)
	}
	return out
}

func TestMasterReportsChangesWithReasons(t *testing.T) {
	for _, c := range []struct {
		name, was, is string
		notes         []*replica.Note
		want          []string
	}{
		{"nothing", "1.a/1 abc/abc", "1.a/1 abc/abc", nil, nil},
		{"takeover", "1.a/1 abc/abc", "2.b/1 abc/bc", []*replica.Note{
			note(replica.NoteTakesOver, "old_master", "a", "reason", []health.Reason{health.Because(health.WhyMasterSilent, id("a")), health.VotesOf(&state("1.a/1 abc/abc").Roster, 2, 2)}), note(replica.NoteAsks, "why", "promoting")}, []string{
			"master: server b took over as the master: the master, a, does not answer",
			"excluded: server a is out of sync: the server did not answer when server b began to lead"}},
		{"handover", "1.a/4 abc/abc", "2.b/1 abc/abc", []*replica.Note{note(replica.NoteAsks, "why", "promoting")}, []string{
			"master: server b is the master: server a handed over"}},
		{"forced", "1.a/4 abc/abc", "2.b/1 abc/b", []*replica.Note{note(replica.NoteAsks, "why", "promoting")}, []string{
			"master: server b was made the master: server a did not answer",
			"excluded: server a is out of sync: the server did not answer when server b began to lead",
			"excluded: server c is out of sync: the server did not answer when server b began to lead"}},
		{"restart", "1.b/4 abc/abc", "2.b/1 abc/abc", []*replica.Note{note(replica.NoteAsks, "why", "restarting")}, nil},
		{"silent slave", "1.b/4 abc/abc", "1.b/5 abc/ab", []*replica.Note{note(replica.NoteWithout, "server", "c", "reason", "no answer for 2s")}, []string{
			"excluded: server c is out of sync: no answer for 2s"}},
		{"slave returns", "1.b/5 abc/ab", "1.b/6 abc/abc", nil, []string{"in-sync: server c is in sync"}},
		{"continues alone", "1.b/4 abc/abc", "2.b/1 abc/b", []*replica.Note{note(replica.NoteOnContinue, "server", "a c", "reason", "no answer for 2s")}, []string{
			"excluded: server a is out of sync: no answer for 2s",
			"excluded: server c is out of sync: no answer for 2s"}},
		{"members", "1.b/4 abc/abc", "1.b/6 abd/ab", nil, []string{
			"member: server d holds a copy", "member-gone: server c is no longer one of the volume's servers"}},
	} {
		s := NewStory(id("b"), state(c.was))
		for _, n := range c.notes {
			if e, ok := s.Noted(n, explain.Speaker{}); ok {
				t.Errorf("%s: the note reports %+v", c.name, e)
			}
		}
		if got := sentences(s.Leads(state(c.is))); !slices.Equal(got, c.want) {
			t.Errorf("%s:\ngot  %q\nwant %q", c.name, got, c.want)
		}
		if again := s.Leads(state(c.is)); len(again) > 0 {
			t.Errorf("%s: is reported again: %q", c.name, sentences(again))
		}
	}
}

// A master's own roster may never come into force, so storing it must not create an event.
func TestOwnRosterIsReportedOnlyOnceInForce(t *testing.T) {
	s := NewStory(id("b"), state("1.b/4 abc/abc"))
	if got := s.Heard(&saved.Hard{State: *state("1.b/5 abc/b")}); len(got) > 0 {
		t.Errorf("reported %q", sentences(got))
	}
	want := []string{"master: server a is the master"}
	if got := sentences(s.Heard(&saved.Hard{State: *state("2.a/1 abc/abc")})); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestNotesAreFilledIn(t *testing.T) {
	s := NewStory(id("b"), state("1.b/4 abc/abc"))
	e, ok := s.Noted(&replica.Note{Text: replica.NoteDiffers, Warn: true, Args: []any{"master", "a", "bytes", 4096, "first", 0, "repaired", false}}, explain.Speaker{})
	if want := "verify: 4096 bytes of the image here differ from that of a"; !ok || e.Text != want || e.Kind != client.EventDiffers || !e.Warn || e.Args["first"] != "0" {
		t.Errorf("got %+v, %v", e, ok)
	}
	for text, about := range notes { // with the arguments of the real notes, which the cluster tests see
		if strings.Count(about.text, "{") != strings.Count(about.text, "}") {
			t.Errorf("%q: %q", text, about.text)
		}
	}
}
