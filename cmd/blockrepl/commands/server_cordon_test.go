package commands

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestCordonAwaitsOnlyTheMastersThatCanLeave(t *testing.T) {
	st := client.ClusterStatus{Servers: []client.ServerStatus{{Server: "a", Answers: true}, {Server: "b", Answers: true}, {Server: "c", Answers: true},
		{Server: "down"}, {Server: "draining", Answers: true, Draining: true}}}
	for _, inSync := range [][]string{{"a", "b"}, {"a"}, {"a", "down", "draining", "c"}, {"c", "b"}, {"b", "a"}} {
		st.ClusterVolumes = append(st.ClusterVolumes, client.ClusterVolume{Name: fmt.Sprint(len(st.ClusterVolumes)), Master: inSync[0], Server: inSync[0], InSync: inSync})
	}
	o := cordonOutcome{CordonReport: client.CordonReport{Servers: []client.ServerCordon{{Server: "a"}, {Server: "c"}}}}
	o.findMasters(&st)
	if got := fmt.Sprint(o.Leaving, o.Staying); got != "[0 3] [1 2]" {
		t.Errorf("leaving and staying: got %s", got)
	}
}

func TestMaintenanceThatWouldStopAVolumeIsRefused(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume set vol0 on_degraded=majority", 0, "")
		o.do("server cordon b c --maintenance 4h", term.ExitRefused, "vol0 would stop without b and c")
		o.do("server cordon c --maintenance 4h", 0, "c is in maintenance")
		o.do("server cordon b --maintenance 4h --dry-run", term.ExitRefused, "blockrepl server uncordon c")
		o.Stop(2, true)
		o.settle()
		o.do("server cordon b --maintenance 4h", term.ExitRefused, "first start c")
		o.do("server cordon c --maintenance 5h", 0, "c is in maintenance")
		if out := o.do("status", term.ExitUnhealthy, "away for its maintenance"); strings.Contains(out, "network") || strings.Contains(out, "gone for good") {
			t.Errorf("the status takes the maintenance for a fault:\n%s", out)
		}
		o.do("server cordon b", 0, "b is cordoned\n")
		o.do("server cordon b --maintenance 4h --accept-outage", 0, "vol0 cannot serve")
		o.do("server cordon --all --maintenance 1d", 0, "a is in maintenance")
	})
}

func TestAdviceOfAMaintenanceIsAccepted(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume set vol0 on_degraded=majority", 0, "")
		const warning = "unless it has --servers a,b or --copies 1"
		o.do("server cordon c --maintenance 4h --dry-run", 0, warning)
		out := o.do("server cordon c --maintenance 4h", 0, warning)
		for i, option := range regexp.MustCompile(`--\w+ \S+`).FindAllString(out, -1) {
			o.do(fmt.Sprintf("volume create new%d 1MiB %s", i, option), 0, "is there")
		}
	})
}
