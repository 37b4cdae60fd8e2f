package restorejob

import (
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

func metadataOf(entries ...directory.Entry) *directory.Metadata {
	t, _ := new(directory.Metadata).Merge(entries...)
	return t
}

func TestJobOfFormat1StaysReadable(t *testing.T) {
	text, err := os.ReadFile("testdata/job1.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	entries := make([]directory.Entry, len(lines))
	for i, line := range lines {
		if err := errors.Join(json.Unmarshal([]byte(line), &entries[i]), entries[i].Check()); err != nil {
			t.Fatal(err)
		}
	}
	metadata := metadataOf(entries...)
	o := specAt(metadata, 3)
	volumes, missing := o.volumesIn(metadata)
	for i, e := range []directory.Entry{o.entry(), o.volumeEntry(0, volumes[0]), o.volumeEntry(1, volumes[1])} {
		if got, _ := json.Marshal(e); string(got) != lines[i] || len(missing) > 0 {
			t.Errorf("row %d is written as %s, and %v are missing", i, got, missing)
		}
	}
	for uuid, want := range map[string]string{"later": o.Job, "earlier": o.Job, "other": ""} {
		if got := readerOf(metadata, uuid); got != want {
			t.Errorf("%s is read by %q, want %q", uuid, got, want)
		}
	}
	for at, want := range map[string]bool{"-1h": true, o.Request.At: true, "-2h": false, "": false} {
		q := o.Request
		if q.At = at; o.hasRequest(q) != want {
			t.Errorf("the same request at %q: got %t", at, !want)
		}
	}
}

func TestStoredJobKeepsTheRightsOfItsOperator(t *testing.T) {
	text, err := os.ReadFile("testdata/job1-operator.json")
	var stored directory.Entry
	if err := errors.Join(err, json.Unmarshal(text, &stored), stored.Check()); err != nil {
		t.Fatal(err)
	}
	o := specAt(metadataOf(stored), 0)
	if id := operatorOf(o.actingFor(t.Context(), o.Server)); id == nil || id.String() != "operator ann" || !slices.Equal(id.Projects, []string{"shop"}) {
		t.Errorf("the job acts for %+v", id)
	}
	if got, _ := json.Marshal(o.entry()); string(got) != strings.TrimSpace(string(text)) {
		t.Errorf("the spec is written as %s", got)
	}
}

func TestJobWithSnapshotsHasAFormatThatOlderServersLeaveAlone(t *testing.T) {
	text, err := os.ReadFile("testdata/job2.json")
	var stored directory.Entry
	if err := errors.Join(err, json.Unmarshal(text, &stored), stored.Check()); err != nil {
		t.Fatal(err)
	}
	if o := specAt(metadataOf(stored), 0); o == nil || !o.Request.WithSnapshots || formatOf(&o.Request) == rowFormat {
		t.Errorf("got the job %+v", o)
	}
}

func newSpec(slot int, job string) *spec {
	return &spec{backupmeta.Restore{Slot: slot, Run: 1, Job: job}, specBody{Format: rowFormat}}
}

func TestTakeoverCannotUndoACancellation(t *testing.T) {
	taken := newSpec(0, "job")
	taken.Takeovers = 5
	if o := specAt(metadataOf(newSpec(0, "job").end(true, time.Now()).entry(), taken.entry()), 0); !o.Canceled {
		t.Errorf("got %+v", o)
	}
}

func TestNewJobSparesRunningAndJustEndedOnes(t *testing.T) {
	now := time.Now()
	ended := func(slot int, ago time.Duration) directory.Entry {
		return newSpec(slot, "job").end(false, now.Add(-ago)).entry()
	}
	var running []directory.Entry
	for slot := range backupmeta.RestoreSlots {
		running = append(running, newSpec(slot, "job").entry())
	}
	for _, c := range []struct {
		entries []directory.Entry
		want    int
	}{
		{nil, 0},
		{[]directory.Entry{running[0], ended(1, time.Second)}, 2},
		{[]directory.Entry{ended(4, time.Hour)}, 4},
		{append(slices.Clone(running), ended(2, time.Second), ended(5, time.Minute)), 5},
		{running, -1},
	} {
		if slot, ok := chooseSlot(metadataOf(c.entries...), now); ok != (c.want >= 0) || ok && slot != c.want {
			t.Errorf("with %d jobs: got slot %d, %t; want %d", len(c.entries), slot, ok, c.want)
		}
	}
}

func TestLongVolumeFitsIntoItsRow(t *testing.T) {
	var v volumeRow
	v.Reason, v.Notes = strings.Repeat("<", 1<<20), slices.Repeat([]string{strings.Repeat("n", 5000)}, 40)
	v.Snapshots = append(slices.Repeat([]string{strings.Repeat("s", 64)}, 1000), "newest")
	e := newSpec(0, "job").volumeEntry(0, v)
	if err := e.Check(); err != nil || !strings.Contains(string(directory.As[backupmeta.Restore](e).Body), "newest") {
		t.Errorf("got %v", err)
	}
}

// A volume that the job has restored may become unreachable with the job's own server, and have new writes by then.
func TestJobGivesUpOnlyWhatWasUnreachableAtItsStart(t *testing.T) {
	status := &client.ClusterStatus{ClusterVolumes: []client.ClusterVolume{{Name: "db", UUID: "restored", State: client.StateUnreachable}}}
	at := &attempt{cluster: cluster{request: &client.RestoreJobRequest{NoMajority: true}, status: status}, history: new(attempts)}
	at.Volume, at.SourceUUID, at.Source, at.GivesUp = "db", "lost", "lost", []string{"lost"}
	if err := at.prepare(t.Context()); err == nil || !strings.Contains(err.Error(), "is unreachable") {
		t.Errorf("got %v, and it replaces %d volumes", err, len(at.replaces))
	}
}

func TestWitnessDoesNotStandForTheVolume(t *testing.T) {
	suspended := errors.New("it is suspended")
	for copies, want := range []error{suspended, nil} {
		v := client.ClusterVolume{Name: "db", UUID: "1", State: client.StateSuspended, Served: make([]client.ServedStatus, copies)}
		at := &attempt{cluster: cluster{request: new(client.RestoreJobRequest), status: &client.ClusterStatus{ClusterVolumes: []client.ClusterVolume{v}},
			contents: map[string]content{"1": {err: suspended}}}}
		at.Volume, at.SourceUUID, at.Source = "db", "1", "1"
		if err := at.prepare(t.Context()); err != want {
			t.Errorf("with %d copies that answer: got %v, want %v", copies, err, want)
		}
	}
}

func TestFailureIsFinalOnlyInACalmCluster(t *testing.T) {
	refused, damaged := refusal("no", ""), &client.CommandError{Code: client.CodeDamaged}
	for _, c := range []struct {
		err      error
		failures int
		calm     time.Duration
		want     bool
	}{
		{refused, 1, time.Hour, false}, {refused, triesMin, time.Hour, true}, {damaged, 1, time.Hour, true},
		{refused, triesMin, time.Minute, false}, {refused, triesMax, 0, true},
	} {
		if got := isFinal(c.err, c.failures, c.calm); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

func TestServersTakeOverOneAfterTheOtherAndDoorsNever(t *testing.T) {
	ids := []record.ServerID{record.MustServerID("a"), record.MustServerID("b"), record.MustServerID("c"), record.MustServerID("door")}
	for self, want := range map[int]time.Duration{1: takeoverAfter, 2: takeoverAfter + takeoverStagger, 3: 0} {
		view := directory.View{{ID: ids[0]}}
		for i := 1; i < len(ids); i++ {
			view = append(view, directory.Seen{ID: ids[i], Self: i == self, Door: i == 3, Link: directory.Link{Session: 1}})
		}
		if after, ok := takeoverDelay(view, ids[0]); ok != (want > 0) || ok && after != want {
			t.Errorf("server %s waits %v, %t; want %v", ids[self], after, ok, want)
		}
		if _, ok := takeoverDelay(view, ids[1]); ok {
			t.Errorf("server %s takes over from a server that it has a link to", ids[self])
		}
	}
}

func TestRefusalDoesNotRepeatAKeyThatWasTypedForItsFile(t *testing.T) {
	q := client.RestoreJobRequest{ArchivePlace: client.ArchivePlace{Key: strings.Repeat("5a", 32)}}
	if err := checkRequest(&q, time.Now()); err == nil || strings.Contains(err.Error(), "5a5a") {
		t.Errorf("got %v", err)
	}
}
