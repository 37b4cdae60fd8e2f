package status

import (
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Bug: a server that was about to get a copy listed the volume without a master, and a drill typed there found none.
func TestLineOfABlankCopyYieldsToOneWithAMaster(t *testing.T) {
	line := func(state client.VolumeState, master string) client.VolumeLine {
		return client.VolumeLine{Name: "vol0", UUID: "1", SizeBytes: 1 << 20, State: state, Master: master, Members: []string{"a", "b", "c"}}
	}
	blank, failed := line(client.StateSuspended, ""), line(client.StateFailed, "")
	led, cutOff := line(client.StateDegraded, "a"), line(client.StateSuspended, "b")
	type lines = []client.VolumeLine
	for _, c := range []struct {
		name        string
		own, theirs lines
		want        client.VolumeLine
	}{
		{"this copy is blank", lines{blank}, lines{blank, led}, led},
		{"the first peer's copy is blank", nil, lines{blank, led}, led},
		{"all copies are blank", lines{blank}, lines{blank}, blank},
		{"this copy has failed", lines{failed}, lines{led}, failed},
		{"this copy knows a master", lines{cutOff}, lines{led}, cutOff},
	} {
		if got := mergeVolumes("c", c.own, c.theirs); !reflect.DeepEqual(got, lines{c.want}) {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}
