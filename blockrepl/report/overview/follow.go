package overview

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Following is what one server reports about the clients that write to a volume. The status uses it to say whether the
// master's role follows the writing client to its server, or should.
type Following struct {
	Setting  string `json:"setting"`            // the volume's option follow: master, copy or off
	Promoted bool   `json:"promoted,omitempty"` // the operator has chosen the master
	Writers  int    `json:"writers,omitempty"`  // the connected clients that have written here
	// Tunneled is set if the first of the Writers connects through another server's door (proxy). Settled is set if
	// that client has stayed long enough for the master's role to move to this server.
	Tunneled bool `json:"tunneled,omitempty"`
	Settled  bool `json:"settled,omitempty"`
	Unfit    bool `json:"unfit,omitempty"` // this server should not become the master
}

// following returns the values of v.MasterStays and v.Hint: why the master's role should stay on its server, and the
// advice to set follow=master if the only writing client is connected to a slave.
func following(v *client.ClusterVolume, all []statement) (stays, hint string) {
	var at *statement // the in-sync server with a writing client, which would become the master
	writers := 0
	for i := range all {
		w := &all[i]
		writers += w.Follow.Writers
		if w.Follow.Writers > 0 && slices.Contains(v.InSync, w.by) && (!w.Follow.Tunneled || v.Shared) {
			at = w
		}
	}
	switch own := all[0].Follow; {
	case own.Setting == "": // the volume is not served
	case own.Setting != "off" && own.Promoted:
		stays = "the operator chose its master"
	case writers != 1 || at == nil:
	case own.Setting != "off":
		stays = "its master follows its writer"
	case v.State == client.StateHealthy && v.Reason == "" && at.by != v.Master && at.Follow.Settled && !at.Follow.Unfit:
		hint = fmt.Sprintf("the volume's writing client is at the slave %s, and would be faster at the master: %v", at.by, finding.Run("volume set", v.Name, "follow=master"))
	}
	return stays, hint
}
