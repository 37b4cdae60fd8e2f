package client

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestEventsWithOneCauseAreMerged(t *testing.T) {
	var list []StateChange
	add := func(second int, volume string, kind EventKind, text string, args ...string) {
		e := StateChange{Time: at(second), Server: "a", Volume: volume, Kind: kind, Text: text, Args: map[string]string{}}
		for i := 0; i < len(args); i += 2 {
			e.Args[args[i]] = args[i+1]
		}
		list = append(list, e)
	}
	for i := range 3 { // c was cut off: the volumes report it in any order
		v := fmt.Sprint("v", 2-i)
		add(0, v, EventSilent, "server c does not answer", "member", "c")
		add(1, v, EventExcluded, fmt.Sprintf("server c is out of sync: reason %d", i), "member", "c")
	}
	add(1, "v0", EventExcluded, "server b is out of sync", "member", "b")
	add(2, "", EventDiskFull, "/data has no space")
	add(3, "v0", EventInSync, "server c is in sync", "member", "c")
	add(4, "v0", EventExcluded, "server c is out of sync", "member", "c") // again
	add(4, "v1", EventInSync, "server c is in sync", "member", "c")
	add(5, "v0", EventFailed, "open /disks/v0.img: no such file, after 2.5s")
	add(5, "v1", EventFailed, "open /disks/v1.img: no such file, after 1m30s")
	add(5, "v2", EventFailed, "open /disks/v2.img: input/output error")
	add(90, "v2", EventInSync, "server c is in sync", "member", "c") // has a time of its own
	var got []string
	for _, e := range Gather(list) {
		got = append(got, fmt.Sprintf("%s %s %s", e.Kind, e.Volume, strings.Join(e.Volumes, ",")))
	}
	want := []string{"silent v2 v2,v0,v1", "excluded v2 v2,v0,v1", "excluded v0 v0", "disk-full  ", "in-sync v0 v0,v1", "excluded v0 v0",
		"failed v0 v0,v1", "failed v2 v2", "in-sync v2 v2"}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if text := Gather(list)[1].Text; text != "server c is out of sync: reason 0; the same in 2 more volumes: v0 v1" {
		t.Errorf("text %q", text)
	}
	if list[1].Volumes != nil {
		t.Error("what was given is changed")
	}
}

// Each master reports it for its own volumes.
func TestRosterIsReportedOnceForAllMasters(t *testing.T) {
	var list []StateChange
	for i, server := range []string{"a", "b"} {
		for _, kind := range []EventKind{EventExcluded, EventResync} {
			e := StateChange{Time: at(i), Server: server, Volume: fmt.Sprint("v", i), Kind: kind, Args: map[string]string{"member": "c"}}
			if kind == EventExcluded {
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
	silent := StateChange{Time: at(0), Volume: "v0", Kind: EventSilent, Args: map[string]string{"member": "c"}}
	excluded := StateChange{Time: at(0), Volume: "v0", Kind: EventExcluded, Args: silent.Args}
	if got := Gather([]StateChange{silent, excluded}); len(got) != 1 || got[0].Kind != EventExcluded {
		t.Errorf("got %+v", got)
	}
	other, late := silent, excluded
	other.Volume, late.Time = "v1", at(30)
	for _, list := range [][]StateChange{{silent, other, excluded}, {silent, late}, {silent}} {
		if got := Gather(list); got[0].Kind != EventSilent || got[0].Volume != list[len(list)/2].Volume || len(got[0].Volumes) != 1 {
			t.Errorf("of %+v only %+v is reported", list, got)
		}
	}
	// Each volume reports both events, in any order of the volumes.
	others := []StateChange{silent, excluded, other, excluded}
	others[3].Volume = "v1"
	if got := Gather(others); len(got) != 1 || len(got[0].Volumes) != 2 {
		t.Errorf("got %+v", got)
	}
}

func TestReportedActorAppliesToAllVolumes(t *testing.T) {
	heard := StateChange{Time: at(0), Server: "a", Volume: "v0", Kind: EventExcluded, Order: "1", Heard: true, Text: "c is out of sync"}
	did := StateChange{Time: at(1), Server: "b", Volume: "v1", Kind: EventExcluded, Order: "1", Text: "c is out of sync: no answer"}
	if got := Gather([]StateChange{heard, did}); len(got) != 1 || got[0].Server != "b" || !got[0].Time.Equal(at(0)) ||
		got[0].Text != "c is out of sync: no answer; the same in volume v0" {
		t.Errorf("got %+v", got)
	}
}

func TestSuccessiveCreationsAreSeparateEvents(t *testing.T) {
	created := func(second int, volume string) StateChange {
		return StateChange{Time: at(second), Volume: volume, Kind: EventCreated, Text: "the volume is created"}
	}
	list := []StateChange{created(0, "v0"), created(2, "v1"), created(4, "v2"), created(12, "v3")}
	if got := Gather(list); len(got) != 2 || len(got[0].Volumes) != 3 {
		t.Errorf("got %+v", got)
	}
}

func TestNamesInATextAreBounded(t *testing.T) {
	var g Gathering
	for i := range 5000 {
		g.Add(&StateChange{Time: at(0).Add(time.Duration(i)), Volume: fmt.Sprint("volume-", i), Kind: EventWaiting, Text: "writes wait"})
	}
	if g.Len() != 1 {
		t.Fatalf("%d events", g.Len())
	}
	if e := g.Take()[0]; len(e.Volumes) != 5000 || len(e.Text) > 2000 || !strings.HasPrefix(e.Text, "writes wait; the same in 4999 more volumes: volume-1 ") {
		t.Errorf("%d volumes, text %q", len(e.Volumes), e.Text)
	}
}
