package volumeops

import (
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Bug: Terraform counted three voters during a move, and planned a policy that the volume refused.
func TestMoveAddsNoCopyToTheResource(t *testing.T) {
	st := client.VolumeStatus{Move: &client.CopyMove{From: "b", To: "c"}}
	for _, id := range []string{"a", "b", "c"} {
		st.Roster = append(st.Roster, client.MemberStatus{Server: id, Role: client.RoleCopy})
	}
	for _, want := range [][]string{{"a", "b"}, {"a", "c"}} {
		if v := resourceOf(&st); !slices.Equal(v.Servers, want) || *v.Copies != 2 {
			t.Errorf("got %d copies on %v, want %v", *v.Copies, v.Servers, want)
		}
		st.Roster = slices.Delete(st.Roster, 1, 2)
	}
}
