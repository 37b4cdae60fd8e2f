package datadir

import (
	"bytes"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Healing is one optional key of the saved state. The states of releases before 0.2.0 lack it.
func TestSavedHealingFormatIsStable(t *testing.T) {
	var got, want saved.Hard
	if b := encodeMeta(keyHard, &want); bytes.Contains(b, []byte("Heal")) {
		t.Errorf("a state without healing is stored as %q", b)
	}
	id := record.MustServerID
	want.State.Healing = roster.Healing{
		Placement: roster.Placement{HealAfter: time.Hour, Tags: "fast,ssd", Apart: "zone"},
		Move:      roster.Move{From: id("c"), To: id("d"), Cause: roster.Drain}, Evicted: []record.ServerID{id("e")},
	}
	b, err := os.ReadFile("testdata/hard-healing")
	if err == nil {
		err = decodeMeta(keyHard, b, &got)
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v; %v", got, want, err)
	}
}

func TestSavedFirstHistoryIsRead(t *testing.T) {
	var got saved.Hard
	b, err := os.ReadFile("testdata/hard-first-history")
	if err == nil {
		err = decodeMeta(keyHard, b, &got)
	}
	if first, _ := time.ParseDuration(got.State.Settings.Get(roster.KeyHistory)); err != nil || first != 36*time.Hour {
		t.Errorf("got %+v; %v", got, err)
	}
}

func TestSavedKnownStateIsStable(t *testing.T) {
	want := saved.Resync{Base: 90, Offset: 8192, High: 95, Known: &saved.Known{
		Seq: 7, Last: record.Pos{Seq: 9, Sum: 11}, Image: []saved.Sample{{Off: 4096, Len: 4096, Sum: 13, Stamp: 2}}, Copied: 12288, Reopened: true,
	}}
	stored, err := os.ReadFile("testdata/resync-known.json")
	if err != nil {
		t.Fatal(err)
	}
	b := encodeMeta(keyHard, &saved.Hard{Resync: &want})
	var got saved.Hard
	if err := decodeMeta(keyHard, b, &got); err != nil || !reflect.DeepEqual(got.Resync, &want) || !bytes.Contains(b, bytes.TrimSpace(stored)) {
		t.Errorf("it is stored as %q, and read as %+v; %v", b, got.Resync, err)
	}
}
