package wording

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func at(second int) time.Time { return time.Unix(int64(second), 0) }

func TestEventsWithOneCauseAreMerged(t *testing.T) {
	var list []client.StateChange
	add := func(second int, volume string, kind client.EventKind, text string, args ...string) {
		e := client.StateChange{Time: at(second), Server: "a", Volume: volume, Kind: kind, Text: text, Warn: kind == client.EventFailed, Args: map[string]string{}}
		for i := 0; i < len(args); i += 2 {
			e.Args[args[i]] = args[i+1]
		}
		list = append(list, e)
	}
	for i := range 3 { // c was cut off: the volumes report it in any order
		v := fmt.Sprint("v", 2-i)
		add(0, v, client.EventSilent, "server c does not answer", "member", "c")
		add(1, v, client.EventExcluded, fmt.Sprintf("server c is out of sync: reason %d", i), "member", "c")
	}
	add(1, "v0", client.EventExcluded, "server b is out of sync", "member", "b")
	add(2, "", client.EventDiskFull, "/data has no space")
	add(3, "v0", client.EventInSync, "server c is in sync", "member", "c")
	add(4, "v0", client.EventExcluded, "server c is out of sync", "member", "c") // again
	add(4, "v1", client.EventInSync, "server c is in sync", "member", "c")
	add(5, "v0", client.EventFailed, "open /disks/v0.img: no such file, after 2.5s")
	add(5, "v1", client.EventFailed, "open /disks/v1.img: no such file, after 1m30s")
	add(5, "v2", client.EventFailed, "open /disks/v2.img: input/output error")
	add(90, "v2", client.EventInSync, "server c is in sync", "member", "c") // has a time of its own
	var got []string
	for _, e := range Gather(list) {
		got = append(got, fmt.Sprintf("%s %s %s", e.Kind, e.Volume, strings.Join(e.Volumes, ",")))
	}
	want := []string{"silent v2 v2,v0,v1", "excluded v2 v2,v0,v1", "excluded v0 v0", "disk-full  ", "in-sync v0 v0,v1", "excluded v0 v0",
		"failed v0 v0,v1", "failed v2 v2", "in-sync v2 v2"}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if text := Gather(list)[1].Text; text != "server c is out of sync; the same in 2 more volumes: v0 v1" {
		t.Errorf("text %q", text)
	}
	if list[1].Volumes != nil {
		t.Error("what was given is changed")
	}
}

// Bug: one line gave one volume's size, or its snapshot's name, for others.
func TestEventsThatDifferAreNotMerged(t *testing.T) {
	for _, pair := range [][2]client.StateChange{
		{{Kind: client.EventResized, Text: "the volume has 64 MiB now"}, {Kind: client.EventResized, Text: "the volume has 128 MiB now"}},
		{{Kind: client.EventSnapshotRemoved, Text: "snapshot v0 was removed"}, {Kind: client.EventSnapshotRemoved, Text: "snapshot v1 was removed"}},
		{{Kind: client.EventOptions, Text: "changed: history 1h"}, {Kind: client.EventOptions, Text: "changed: history 2h"}},
		{{Kind: client.EventBlocksLost, Text: "512 bytes are damaged", Warn: true}, {Kind: client.EventBlocksLost, Text: "4096 bytes are damaged", Warn: true}},
	} {
		pair[0].Volume, pair[1].Volume = "v0", "v1"
		if got := Gather(pair[:]); len(got) != 2 {
			t.Errorf("got %+v", got)
		}
	}
}

// Each master reports it for its own volumes.
func TestRosterIsReportedOnceForAllMasters(t *testing.T) {
	var list []client.StateChange
	for i, server := range []string{"a", "b"} {
		for _, kind := range []client.EventKind{client.EventExcluded, client.EventResync} {
			e := client.StateChange{Time: at(i), Server: server, Volume: fmt.Sprint("v", i), Kind: kind, Args: map[string]string{"member": "c"}}
			if kind == client.EventExcluded {
				e.Order = "1"
			}
			list = append(list, e)
		}
	}
	if got := Gather(list); len(got) != 3 || len(got[0].Volumes) != 2 {
		t.Errorf("got %+v", got)
	}
}

// With on_degraded = "majority" writes wait for milliseconds.
func TestSilenceAndImmediateExclusionAreOneEvent(t *testing.T) {
	silent := client.StateChange{Time: at(0), Volume: "v0", Kind: client.EventSilent, Args: map[string]string{"member": "c"}}
	excluded := client.StateChange{Time: at(0), Volume: "v0", Kind: client.EventExcluded, Args: silent.Args}
	if got := Gather([]client.StateChange{silent, excluded}); len(got) != 1 || got[0].Kind != client.EventExcluded {
		t.Errorf("got %+v", got)
	}
	other, late := silent, excluded
	other.Volume, late.Time = "v1", at(30)
	for _, list := range [][]client.StateChange{{silent, other, excluded}, {silent, late}, {silent}} {
		if got := Gather(list); got[0].Kind != client.EventSilent || got[0].Volume != list[len(list)/2].Volume || len(got[0].Volumes) != 1 {
			t.Errorf("of %+v only %+v is reported", list, got)
		}
	}
	// Each volume reports both events, in any order of the volumes.
	others := []client.StateChange{silent, excluded, other, excluded}
	others[3].Volume = "v1"
	if got := Gather(others); len(got) != 1 || len(got[0].Volumes) != 2 {
		t.Errorf("got %+v", got)
	}
}

func TestReportedActorAppliesToAllVolumes(t *testing.T) {
	heard := client.StateChange{Time: at(0), Server: "a", Volume: "v0", Kind: client.EventExcluded, Order: "1", Heard: true, Text: "c is out of sync"}
	did := client.StateChange{Time: at(1), Server: "b", Volume: "v1", Kind: client.EventExcluded, Order: "1", Text: "c is out of sync: no answer"}
	if got := Gather([]client.StateChange{heard, did}); len(got) != 1 || got[0].Server != "b" || !got[0].Time.Equal(at(0)) ||
		got[0].Text != "c is out of sync: no answer; the same in volume v0" {
		t.Errorf("got %+v", got)
	}
}

func TestSuccessiveCreationsAreSeparateEvents(t *testing.T) {
	created := func(second int, volume string) client.StateChange {
		return client.StateChange{Time: at(second), Volume: volume, Kind: client.EventCreated, Text: "the volume is created"}
	}
	list := []client.StateChange{created(0, "v0"), created(2, "v1"), created(4, "v2"), created(12, "v3")}
	if got := Gather(list); len(got) != 2 || len(got[0].Volumes) != 3 {
		t.Errorf("got %+v", got)
	}
}

func TestNamesInATextAreBounded(t *testing.T) {
	var g Gathering
	for i := range 5000 {
		g.Add(&client.StateChange{Time: at(0).Add(time.Duration(i)), Volume: fmt.Sprint("volume-", i), Kind: client.EventWaiting, Text: "writes wait"})
	}
	if g.Len() != 1 {
		t.Fatalf("%d events", g.Len())
	}
	if e := g.Take()[0]; len(e.Volumes) != 5000 || len(e.Text) > 2000 || !strings.HasPrefix(e.Text, "writes wait; the same in 4999 more volumes: volume-1 ") {
		t.Errorf("%d volumes, text %q", len(e.Volumes), e.Text)
	}
}
