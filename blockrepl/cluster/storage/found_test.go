package storage

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestAcceptedLossOverrulesEveryImageThatWasInSync(t *testing.T) {
	a := record.MustServerID("a")
	before, during := record.Epoch{Counter: 1, Server: a}, record.Epoch{Counter: 2, Server: a}
	for _, c := range []struct {
		name      string
		standing  client.Standing
		abandoned record.Epoch
		want      client.Fate
	}{
		{"a loss", client.StandingInSync, during, client.FateOverruled},
		{"an earlier loss", client.StandingInSync, before, client.FateLiving},
		{"a fork without a loss", client.StandingInSync, record.Epoch{}, client.FateLiving},
		{"an outdated image", client.StandingBehind, during, client.FateLiving},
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
