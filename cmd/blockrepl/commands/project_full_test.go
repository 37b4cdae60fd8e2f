package commands

import (
	"fmt"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

func TestProjectOverItsQuotaCanMoveCopiesAndDelete(t *testing.T) {
	atClusterOf(t, 4, func(o operator) {
		o.do("project create shop --volumes shop-* --quota 2MiB", 0, "")
		o.do("volume create shop-a 2MiB --servers a,b,c", 0, "")
		o.put("shop-a", 0, "Monday")
		o.do("snapshot create shop-a@monday", 0, "")
		o.do("project set shop --quota 1MiB", 0, "project shop is over its quota")

		o.do("volume member add shop-a d", 0, "")
		o.settle()
		o.do("volume member remove shop-a c --yes", 0, "")
		o.settle()
		conn := o.ConnectTo(3, "shop-a")
		conn.WantRead(0, []byte("Monday"))
		conn.Close()
		o.wantUse(2, 1, 1)

		o.do("snapshot remove shop-a@monday", 0, "")
		o.settle()
		o.do("volume remove shop-a --yes --accept-loss", 0, "")
		o.do("volume create shop-b 1MiB", 0, "")
		o.wantUse(1, 1, 0)
	})
}

func TestCreationsThatAQuotaRefusesLeaveNothing(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("project create shop --volumes shop-* --quota 2MiB", 0, "")
		o.do("volume create shop-a 1MiB", 0, "")
		for i := range 12 {
			o.at(i%3).do(fmt.Sprintf("volume create shop-%d 2MiB", i), term.ExitRefused, "project shop has a quota of 2 MiB")
		}
		o.wantVolumes("shop-a vol0")
		if list, err := o.Operator(0).Volumes(o.T.Context()); err != nil || len(list.Removed) > 0 {
			o.T.Errorf("the removed volumes are %+v, %v", list.Removed, err)
		}
		o.do("volume create shop-0 1MiB", 0, "")
		o.wantUse(2, 2, 0)
	})
}

func TestQuotaOutlastsOtherChangesOfItsProjectAndARestart(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("project create shop --volumes shop-* --quota 1MiB", 0, "")
		o.do("volume create shop-a 1MiB", 0, "")
		o.do("project set shop --volumes shop-*,cart-* --max-volumes 5", 0, "")
		o.KillAll()
		o.Start(0, 1, 2)
		o.AwaitHealthy(0, 1, 2)
		o.settle()
		o.overQuota("volume create cart-a 1MiB", "project shop has a quota of 1 MiB")
		o.wantUse(1, 1, 0)
	})
}
