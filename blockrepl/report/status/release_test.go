package status

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

func TestRefusedDoorIsToldToUpgrade(t *testing.T) {
	for version, want := range map[string]string{"0.5.0": "upgrade blockrepl on door e to " + wire.PreviousRelease + " or later", wire.PreviousRelease: ""} {
		s := client.ServerStatus{Server: "e", Answers: true, Version: version, OnlyProjects: []string{"shop"}}
		if noteRelease(&s, nil); s.Next != want {
			t.Errorf("%s: got %q, want %q", version, s.Next, want)
		}
	}
}
