package membership

import (
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

var a, b, d, e = record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("d"), record.MustServerID("e")

func TestSectionAloneCountsUntilItsServerMoves(t *testing.T) {
	entries := []directory.Server{
		{ID: a, Profile: directory.Profile{Version: 3, Addr: "a:2"}},
		{ID: b, Profile: directory.Profile{Version: 3, Addr: "b:2"}},
		{ID: d, Profile: directory.Profile{Term: 1, Addr: "d:2"}},
		retired(directory.Server{ID: e, Profile: directory.Profile{Addr: "e:1"}}),
	}
	sections := []peer.ServerAddr{{ID: a, Addr: "a:1"}, {ID: d, Addr: "d:1"}, {ID: e, Addr: "e:1"}}
	if got := fmt.Sprint(addresses(entries, sections)); got != "[{a a:1} {b b:2} {d d:2} {d d:1}]" {
		t.Errorf("the servers are %s", got)
	}
}

func TestNewServerVotesOnlyAfterItHasMerged(t *testing.T) {
	own, entry := directory.Profile{Addr: "d:1", Incarnation: record.Incarnation{1}}, joined(directory.Server{}, d, "d:1")
	if _, due := announcement(entry, own, false, false); due || entry.Votes() {
		t.Errorf("before it has merged: an announcement is due: %v; it votes: %v", due, entry.Votes())
	}
	entry.Profile, _ = announcement(entry, own, false, true)
	if _, due := announcement(entry, own, false, true); due || !entry.Votes() {
		t.Errorf("after it has merged: another announcement is due: %v; it votes: %v", due, entry.Votes())
	}
	if !joined(entry, d, "d:2").Votes() {
		t.Error("a replacement shrinks the majority")
	}
	if _, due := announcement(retired(entry), directory.Profile{Addr: "d:3"}, true, true); due {
		t.Error("a retired server announces itself")
	}
}

func TestSectionCreatesNoVolumeThatTheDirectoryKnows(t *testing.T) {
	was, now := record.Incarnation{1}, record.Incarnation{2}
	for _, c := range []struct {
		name    string
		state   directory.VolumeState
		held    record.Incarnation
		unheard []record.ServerID
		want    SectionVerdict
	}{
		{"another name", directory.Living, was, nil, SectionVerdict{}},
		{"another name", directory.Living, was, []record.ServerID{b}, SectionVerdict{Await: []record.ServerID{b}}},
		{"v", directory.Living, was, nil, SectionVerdict{Await: []record.ServerID{a}}},
		{"v", directory.Gone, was, nil, SectionVerdict{Await: []record.ServerID{a}, Spent: true}},
		{"v", directory.Removed, now, nil, SectionVerdict{Await: []record.ServerID{a}, Spent: true}},
	} {
		v := directory.Volume{ID: record.VolumeID{1}, Naming: directory.Naming{Change: 1, Name: c.name, State: c.state},
			Seats: directory.Seats{Members: []directory.Seat{{ID: a, Incarnation: c.held, Role: roster.Copy}}}}
		metadata, _ := new(directory.Metadata).Merge(v.Entry())
		if got := judgeSection(metadata, "v", a, now, c.unheard); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

// alone is the host of a directory without peers.
type alone struct{ dirsync.Host }

func (alone) Others() []record.ServerID { return nil }

// upgraded returns the servers of a data directory of 0.2.0, which d has joined and e has left.
func upgraded(t *testing.T) *Servers {
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	released, err := os.ReadFile(datadir.JoinedFile("../../store/datadir/testdata"))
	if err == nil {
		err = os.WriteFile(datadir.JoinedFile(dir), released, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	section, err := dirsync.Open(dirsync.Options{ID: a, Host: alone{}, Jobs: jobs.New(log), Data: dir, Files: datadir.OSFiles{}, Logger: log})
	if err != nil {
		t.Fatal(err)
	}
	return New(Options{Host: &volume.Host{Config: volume.Config{ID: a, DataDir: dir, Files: datadir.OSFiles{}, Logger: log}}, Incarnation: record.Incarnation{1}, Directory: section,
		Sections: []peer.ServerAddr{{ID: a, Addr: "a:1"}, {ID: e, Addr: "e:1"}}})
}

func TestFilesOfTheReleaseBecomeEntries(t *testing.T) {
	s := upgraded(t)
	s.Remembered(d, directory.Profile{Tags: []string{"ssd"}})
	if got := fmt.Sprint(s.Addresses(), s.Entry(d).Tags, s.Entry(d).Term, s.Entry(e).Term, s.Entry(e).Addr == "host-e:1", s.Entry(e).State == directory.Retired); got != "[{a a:1} {d 10.0.0.4:10810}] [ssd] 1 3 true true" {
		t.Errorf("got %s", got)
	}
	s.put(retired(s.Entry(d)))
	if s.inheritList(); len(s.Addresses()) != 1 {
		t.Errorf("the file has brought a retired server back: %v", s.Addresses())
	}
}
