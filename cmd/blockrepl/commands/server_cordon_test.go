package commands

import (
	"fmt"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestCordonAwaitsOnlyTheMastersThatCanLeave(t *testing.T) {
	st := client.ClusterStatus{Servers: []client.ServerStatus{{Server: "a", Answers: true}, {Server: "b", Answers: true}, {Server: "old", Answers: true},
		{Server: "down"}, {Server: "draining", Answers: true, Draining: true}}}
	for _, inSync := range [][]string{{"a", "b"}, {"a"}, {"a", "down", "draining", "old"}, {"old", "b"}, {"b", "a"}} {
		st.ClusterVolumes = append(st.ClusterVolumes, client.ClusterVolume{Name: fmt.Sprint(len(st.ClusterVolumes)), Master: inSync[0], Server: inSync[0], InSync: inSync})
	}
	o := cordonOutcome{CordonReport: client.CordonReport{Servers: []client.ServerCordon{{Server: "a"}, {Server: "old"}}, Ignoring: []string{"old"}}}
	o.findMasters(&st)
	if got := fmt.Sprint(o.Leaving, o.Staying); got != "[0] [1 2 3]" {
		t.Errorf("leaving and staying: got %s", got)
	}
}
