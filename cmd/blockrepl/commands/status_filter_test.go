package commands

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// fleetServer answers for a cluster with 200 volumes. Server c is away, and the first 30 volumes miss it.
func fleetServer(t *testing.T, servers int) string {
	s := clusterOf(30, true)
	s.ClusterVolumes = append(s.ClusterVolumes, clusterOf(200, false).ClusterVolumes[30:]...)
	for i := len(s.Servers); i < servers; i++ {
		s.Servers = append(s.Servers, client.ServerStatus{Server: fmt.Sprint("s", i), Answers: true, Place: map[string]string{"zone": "north"}, Draining: i == 9})
	}
	var list client.VolumeList
	for _, v := range s.ClusterVolumes {
		line := client.VolumeLine{Name: v.Name, State: v.State}
		for _, m := range v.Roster {
			line.Members = append(line.Members, m.Server)
		}
		list.Volumes = append(list.Volumes, line)
	}
	return adminServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/volumes" {
			answering(list)(w, r)
		} else {
			answering(s)(w, r)
		}
	})
}

func TestLargeClustersAreFoldedAndFiltered(t *testing.T) {
	small, large := fleetServer(t, 7), fleetServer(t, 100)
	for _, tt := range []struct {
		addr, args    string
		code, volumes int
		want          []string
	}{
		{large, "status", term.ExitUnhealthy, 3, []string{"c no answer", "s9 drained", "98 healthy servers", "and 27 more; --state degraded", "170 healthy volumes"}},
		{large, "status --all", term.ExitUnhealthy, 200, []string{"s99 up"}},
		{large, "status --state degraded", term.ExitUnhealthy, 30, nil},
		{large, "status --state healthy --name *-1??", term.ExitOK, 100, []string{"selected: 100 volumes"}},
		{large, "status --on c --name base-2", term.ExitUnhealthy, 11, nil},
		{large, "status --on s5", term.ExitOK, 0, []string{"s5 up", "no volume matches"}},
		{large, "status --on s500", term.ExitError, 0, []string{`no server "s500"`}},
		{large, "status --state ill", term.ExitUsage, 0, []string{"want one of unhealthy"}},
		{large, "status --name [", term.ExitUsage, 0, []string{"--name"}},
		{large, "volume list", term.ExitOK, 200, nil}, // into a pipe
		{large, "volume list --all", term.ExitOK, 200, nil},
		{large, "volume list --on c --state unhealthy --name *0", term.ExitOK, 3, nil},
		{large, "server list", term.ExitOK, 0, []string{"c no answer - - - 30 0 0", "s9 drained zone=north"}},
		{small, "status", term.ExitUnhealthy, 200, []string{"s6 up"}}, // scripts read these
		{small, "volume list", term.ExitOK, 200, nil},
	} {
		code, out, errs := runHere(t, append(strings.Fields(tt.args), "--admin", tt.addr)...)
		if n := strings.Count("\n"+out, "\ndatabase-"); code != tt.code || n != tt.volumes {
			t.Errorf("%s: exit %d with %d volumes, want %d with %d\n%s%s", tt.args, code, n, tt.code, tt.volumes, out, errs)
		}
		for _, want := range tt.want {
			if !strings.Contains(strings.Join(strings.Fields(out+errs), " "), want) {
				t.Errorf("%s: %q is missing\n%s%s", tt.args, want, out, errs)
			}
		}
	}
}
