package storage

import (
	"encoding/json"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestAcceptedLossOverrulesEveryWholeImage(t *testing.T) {
	a := record.MustServerID("a")
	before, during := record.Epoch{Counter: 1, Server: a}, record.Epoch{Counter: 2, Server: a}
	for _, c := range []struct {
		name      string
		standing  client.Standing
		abandoned record.Epoch
		want      client.Fate
	}{
		{"a loss", client.StandingInSync, during, client.FateOverruled},
		{"a loss on a copy that missed the epoch", client.StandingInSync, before, client.FateOverruled},
		{"a fork without a loss", client.StandingInSync, record.Epoch{}, client.FateLiving},
		{"an outdated image", client.StandingBehind, during, client.FateOverruled},
		{"a partial image", client.StandingPartial, during, client.FateLiving},
	} {
		listed := directory.Volume{Overruled: c.abandoned}
		listed.State = directory.Living
		listed.Forks = []uint64{7}
		d := disks.Description{Server: a, Standing: c.standing, Epoch: during, Options: map[string]string{option.Servers: "a,b"}}
		if got := fateOf(&listed, &d); got != c.want {
			t.Errorf("%s: the fate is %s, want %s", c.name, got, c.want)
		}
	}
}

func TestOnlyACopyThatDescendsFromAnImageConfirmsIt(t *testing.T) {
	d := disks.Description{Server: record.MustServerID("a"), Standing: client.StandingInSync, Fork: 50}
	of := func(initID uint64, forks ...roster.Fork) lineage {
		r := roster.Roster{Forks: forks}
		r.Settings = roster.InitSettings(initID)
		return lineageOf(&r)
	}
	for name, c := range map[string]struct {
		answers []lineage
		want    descent
	}{
		"silence":                  {[]lineage{{}}, descentUnknown},
		"the same init":            {[]lineage{{}, of(50)}, descentConfirmed},
		"a fork without a loss":    {[]lineage{of(50, roster.Fork{ID: 7})}, descentConfirmed},
		"a loss before the image":  {[]lineage{{IDs: []uint64{0, 50}, Loss: true}}, descentConfirmed},
		"another init on one copy": {[]lineage{of(60), of(50)}, descentDoubted},
		"another init and a fork":  {[]lineage{of(60, roster.Fork{ID: 7})}, descentDoubted},
		"a loss on the master":     {[]lineage{of(50), {IDs: []uint64{50, 7}, Loss: true, Serving: true}}, descentDenied},
	} {
		var replies relay.Replies[lineage]
		for _, l := range c.answers {
			replies = append(replies, relay.Reply[lineage]{Answer: l})
		}
		if got := descentOf(&d, replies); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

// The texts are formats: a roster's settings, the answer of /peer/lineage, and a part of an image's description.
func TestLineageKeepsItsFormats(t *testing.T) {
	const (
		settings    = "init=3w5e11264sgsf"
		answer      = `{"ids":[18446744073709551615,7],"loss":true,"serving":true}`
		description = `{"fork":18446744073709551615}`
	)
	r := roster.Roster{Forks: []roster.Fork{{ID: 7}}, Overruled: record.Epoch{Counter: 1, Server: record.MustServerID("a")}}
	r.Settings = settings
	l := lineageOf(&r)
	l.Serving = true
	if got, err := json.Marshal(l); err != nil || string(got) != answer {
		t.Errorf("got %s, %v, want %s", got, err, answer)
	}
	var d disks.Description
	if err := json.Unmarshal([]byte(description), &d); err != nil || roster.InitSettings(d.Fork) != settings {
		t.Errorf("got %q, %v, want %q", roster.InitSettings(d.Fork), err, settings)
	}
}
