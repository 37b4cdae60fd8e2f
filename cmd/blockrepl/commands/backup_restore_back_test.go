package commands

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// The same steps are a move and the way back, or a rehearsal and a removal by mistake.
func TestOperatorChoosesBetweenARemovedVolumeAndItsCopy(t *testing.T) {
	for _, cluster := range []string{"lab", "far"} {
		t.Run(cluster, func(t *testing.T) {
			atCluster(t, func(old operator) {
				old.do("volume create db 1MiB", 0, "")
				old.put("db", 0, "first")
				old.do("backup wait db", 0, "")
				original := old.idOf("db")
				moved, _ := old.secondSite(1, cluster)
				moved.do("backup restore --all db", 0, "1 restored")
				moved.put("db", 0, "moved")
				moved.do("backup wait db", 0, "")
				moved.settle()
				old.do("volume remove db --yes --disconnect", 0, "")
				old.settle()
				old.do("backup wait --all", 0, "")

				old.do("backup restore db", term.ExitUsage, "several volumes")
				old.do("backup restore --all --dry-run "+original, 0, "1 would be restored")
				choice := moved.idOf("db")
				if cluster == "far" {
					old.do("backup restore --all db", term.ExitRefused, "add --cluster far")
					choice = "db --cluster far"
				}
				old.do("backup restore --all "+choice, 0, "1 restored")
				old.want("db", 0, "moved")
			})
		})
	}
}
