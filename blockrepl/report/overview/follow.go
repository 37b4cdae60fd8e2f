package overview

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Following is one server's view of a volume's writers.
type Following struct {
	Setting  string `json:"setting"`            // master, copy or off
	Promoted bool   `json:"promoted,omitempty"` // the operator has chosen the master
	Writers  int    `json:"writers,omitempty"`  // the connected clients that have written here
	// Tunneled is set if the first of them comes through another server's door, and Settled if it has stayed long
	// enough for the master to follow.
	Tunneled bool `json:"tunneled,omitempty"`
	Settled  bool `json:"settled,omitempty"`
	Unfit    bool `json:"unfit,omitempty"` // this server should not lead
}

// following returns v's MasterStays and Hint.
func following(v *client.ClusterVolume, all []statement) (stays, hint string) {
	var at *statement // the server to which the master would go
	writers := 0
	for i := range all {
		w := &all[i]
		writers += w.Follow.Writers
		if w.Follow.Writers > 0 && slices.Contains(v.InSync, w.by) && (!w.Follow.Tunneled || v.Shared) {
			at = w
		}
	}
	switch own := all[0].Follow; {
	case own.Setting == "":
	case own.Setting != "off" && own.Promoted:
		stays = "the operator chose its master"
	case writers != 1 || at == nil:
	case own.Setting != "off":
		stays = "its master follows its writer"
	case slices.ContainsFunc(all, func(w statement) bool { return w.Follow.Setting == "" }): // set would refuse
	case v.State == client.StateHealthy && v.Reason == "" && at.by != v.Master && at.Follow.Settled && !at.Follow.Unfit:
		hint = fmt.Sprintf("its writer is at the slave %s, and would be faster at the master: blockrepl volume set %s follow=master", at.by, v.Name)
	}
	return stays, hint
}
