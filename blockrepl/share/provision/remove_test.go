package provision

import (
	"net/netip"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Bug: the CSI driver of 0.5.0 could never delete the volume of a share that no node serves.
func TestOnlyAnUnservedShareOfKubernetesIsRemovedWithoutItsClients(t *testing.T) {
	awaited := []netip.Addr{netip.MustParseAddr("10.0.0.1")}
	for _, status := range []client.ShareStatus{{ClientsUnknown: true}, {AwaitedClients: awaited}} {
		for _, status.State = range []client.ShareState{client.ShareUnserved, client.ShareMoving} {
			for _, forNodes := range []bool{false, true} {
				status.Port, status.Authenticated = 20490, forNodes
				want := forNodes && status.State == client.ShareUnserved
				if err := checkNoClients(&status, client.RemoveShareRequest{}); (err == nil) != want {
					t.Errorf("%+v: got %v, want it removed: %v", status, err, want)
				}
			}
		}
	}
}
