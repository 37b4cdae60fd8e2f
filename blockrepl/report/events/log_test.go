package events

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// fullFiles has no space while full is set, and hangs while hang is open.
type fullFiles struct {
	datadir.OSFiles
	full *atomic.Bool
	hang chan struct{}
}

func (f fullFiles) Create(path string) (datadir.File, error) {
	if f.hang != nil {
		<-f.hang
	}
	if f.full.Load() {
		return nil, errors.New("no space left on device")
	}
	return f.OSFiles.Create(path)
}

func open(dir string, files datadir.Files, log *bytes.Buffer) *Log {
	began := time.Now()
	return Open(Options{Server: id("a"), Data: dir, Files: files, Wall: time.Now, Logger: slog.New(slog.NewTextHandler(log, nil)),
		Clock: func() replica.Time { return replica.Time(time.Since(began) + time.Hour) }})
}

func texts(l *Log, q client.EventQuery) (out []string) {
	list, _ := l.Read(&q)
	for _, e := range list {
		out = append(out, e.Text)
	}
	return out
}

func TestEventsOutliveARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, log := t.TempDir(), new(bytes.Buffer)
		l := open(dir, datadir.OSFiles{}, log)
		if !l.Stopped() {
			t.Error("an empty log says that the server has crashed")
		}
		l.Add(client.StateChange{Kind: client.EventStarted, Text: "one"})
		l.Add(client.StateChange{Kind: client.EventMaster, Volume: "vol0", Text: "two"})
		time.Sleep(time.Second) // it is killed: nothing is closed
		_, last := l.Read(&client.EventQuery{})
		path := filepath.Join(dir, "events")
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, append(whole, whole[30:100]...), 0o600); err != nil { // a torn line
			t.Fatal(err)
		}
		l.Close()

		l = open(dir, datadir.OSFiles{}, log)
		if l.Stopped() {
			t.Error("the log says that the server had stopped gracefully")
		}
		l.Add(client.StateChange{Kind: client.EventStopped, Text: "three"})
		for _, c := range []struct {
			q    client.EventQuery
			want string
		}{
			{client.EventQuery{}, "[one two three]"},
			{client.EventQuery{Volume: "vol0"}, "[two]"},
			{client.EventQuery{After: map[string]int64{"a": last}}, "[three]"},
			{client.EventQuery{After: map[string]int64{"b": last}, Since: time.Now()}, "[three]"},
			{client.EventQuery{After: map[string]int64{"a": last + 1e12}}, "[three]"}, // of a log that lost its end
		} {
			if got := fmt.Sprint(texts(l, c.q)); got != c.want {
				t.Errorf("%+v: got %s, want %s", c.q, got, c.want)
			}
		}
		l.Close()
		l = open(dir, datadir.OSFiles{}, log)
		defer l.Close()
		if got := fmt.Sprint(texts(l, client.EventQuery{})); got != "[one two three]" || !l.Stopped() || log.Len() > 0 {
			t.Errorf("got %s, stopped %v, log %s", got, l.Stopped(), log)
		}
	})
}

func TestFullDiskBlocksNothingAndIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, log, full := t.TempDir(), new(bytes.Buffer), new(atomic.Bool)
		full.Store(true)
		l := open(dir, fullFiles{full: full}, log)
		for i := range 5 {
			l.Add(client.StateChange{Kind: client.EventDiskFull, Text: fmt.Sprint(i)})
			time.Sleep(time.Minute)
		}
		synctest.Wait()
		if n := strings.Count(log.String(), "\n"); n != 1 {
			t.Errorf("%d lines in the log, want one: %s", n, log)
		}
		full.Store(false)
		time.Sleep(time.Minute)
		again := open(dir, datadir.OSFiles{}, log)
		defer again.Close()
		defer l.Close()
		if got := fmt.Sprint(texts(again, client.EventQuery{})); got != "[0 1 2 3 4]" {
			t.Errorf("kept %s", got)
		}
	})
}

func TestHungDiskDoesNotBlockStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := make(chan struct{})
		l := open(t.TempDir(), fullFiles{full: new(atomic.Bool), hang: hang}, new(bytes.Buffer))
		l.Add(client.StateChange{Text: "one"})
		time.Sleep(time.Second)
		began := time.Now()
		l.Add(client.StateChange{Text: "two"})
		l.Close()
		if took := time.Since(began); took > closeWait {
			t.Errorf("the stop took %v", took)
		}
		close(hang)
		<-l.done // it writes into the directory until then
	})
}

// A link that flaps all day must not push everything else out of the log.
func TestRepeatsAreDroppedExceptTheNewest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t.TempDir(), datadir.OSFiles{}, new(bytes.Buffer))
		defer l.Close()
		l.Add(client.StateChange{Kind: client.EventMaster, Text: "first"})
		for i := range 1000 {
			value := []string{"no", "yes"}[i%2]
			l.Add(client.StateChange{Kind: client.EventInSync, Text: value, Fact: "v in-sync c=" + value})
			time.Sleep(time.Second)
		}
		time.Sleep(2 * time.Minute)
		got := texts(l, client.EventQuery{})
		if len(got) > 40 || got[0] != "first" || got[len(got)-1] != "yes" {
			t.Errorf("%d events: %v", len(got), got)
		}
	})
}

func TestMemoryIsBoundedAndHoldsTheNewest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t.TempDir(), datadir.OSFiles{}, new(bytes.Buffer))
		defer l.Close()
		long := strings.Repeat("ä", 4000)
		for i := range 5000 {
			l.Add(client.StateChange{Kind: client.EventFailed, Text: long, Volume: fmt.Sprint(i), Args: map[string]string{"err": long}})
		}
		list, _ := l.Read(&client.EventQuery{})
		if l.bytes > keptMax || len(list) < 500 || list[len(list)-1].Volume != "4999" || len(list[0].Text) > argMax+3 {
			t.Errorf("%d events of %d bytes, the last of volume %s, texts of %d bytes", len(list), l.bytes, list[len(list)-1].Volume, len(list[0].Text))
		}
	})
}

func TestNotesAndEventsShareTheLogWithoutEvictingEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, log := t.TempDir(), new(bytes.Buffer)
		l := open(dir, datadir.OSFiles{}, log)
		l.Add(client.StateChange{Kind: client.EventStarted, Text: "first"})
		at := time.Now()
		for i := range notesMax + 5 {
			l.AddNote(at, "vol0", &replica.Note{Text: replica.NoteSilent, Args: []any{"peer", i}, Warn: true})
		}
		if got := texts(l, client.EventQuery{After: map[string]int64{"a": -1}}); !slices.Equal(got, []string{"first"}) {
			t.Errorf("events among notes: got %q, want only the first", got)
		}
		if !l.Stopped() {
			t.Error("a note counts as the last event before the start")
		}
		for i := range keptMax / argMax {
			l.Add(client.StateChange{Volume: fmt.Sprint(i), Text: strings.Repeat("x", argMax)})
		}
		if slices.Contains(texts(l, client.EventQuery{}), "first") {
			t.Error("the oldest event is not evicted")
		}
		want := client.StateChange{Time: at, Volume: "vol0", Text: replica.NoteSilent, Warn: true, Args: map[string]string{"peer": "5"}, Kind: client.EventSilent}
		if got := l.Notes(); len(got) != notesMax || !reflect.DeepEqual(got[0], want) {
			t.Errorf("got %d notes, from %+v; want %d, from %+v", len(got), got[:min(len(got), 1)], notesMax, want)
		}
		l.Close()
		l = open(dir, datadir.OSFiles{}, log)
		defer l.Close()
		if got := l.Notes(); got != nil {
			t.Errorf("%d notes survived a restart", len(got))
		}
	})
}

func TestFloodOfOneTeamSparesTheEventsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		for run := range 3 {
			l := open(dir, datadir.OSFiles{}, new(bytes.Buffer))
			l.o.TeamOf = func(volume string) string { return volume[:2] }
			if run == 0 {
				l.Add(client.StateChange{Volume: "shop-db", Text: "rare"})
			}
			for i := range 5000 {
				l.Add(client.StateChange{Volume: fmt.Sprint("ci-", i), Text: strings.Repeat("x", argMax)})
				time.Sleep(time.Millisecond)
			}
			if got := texts(l, client.EventQuery{Volume: "shop-db"}); len(got) != 1 {
				t.Errorf("after %d restarts shop has the events %q", run, got)
			}
			l.Close()
		}
	})
}
