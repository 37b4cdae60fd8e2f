package commands

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestVolumeListShowsProblemsFirst(t *testing.T) {
	all := clusterOf(1, true)
	all.Servers[1].Reason = "the disk of /data is full"
	addr := adminServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/status" {
			answering(all)(w, r)
			return
		}
		answering(client.VolumeList{Volumes: []client.VolumeLine{{Name: "v1", State: client.StateHealthy}, {Name: "v10", State: client.StateDegraded},
			{Name: "v2", State: client.StateDegraded}, {Name: "v3", State: client.StateSuspended}}})(w, r)
	})
	code, out, errs := runHere(t, "volume", "list", "--admin", addr)
	first := strings.Join(regexp.MustCompile(`(?m)^(! server .|v\d+)`).FindAllString(out, -1), ", ")
	if code != term.ExitOK || errs != "" || first != "! server b, ! server c, v3, v2, v10, v1" || !strings.Contains(out, "/data is full") {
		t.Errorf("exit %d, %s%s", code, out, errs)
	}
}

func TestVolumeListFoldsHealthyVolumesForATerminal(t *testing.T) {
	var out strings.Builder
	printVolumes(&out, []client.VolumeLine{{Name: "v1", State: client.StateHealthy}, {Name: "v2", State: client.StateDegraded}}, true)
	if got := out.String(); strings.Contains(got, "v1") || !strings.HasPrefix(got, "v2") || !strings.Contains(got, "1 healthy volume;") {
		t.Errorf("got %q, want v2 and a count", got)
	}
}

func TestVolumeListMarksStandbysAndFoldsNoSupersededVolume(t *testing.T) {
	list := []client.VolumeLine{{Name: "db", State: client.StateHealthy, Standby: client.StandbyFollowing}, {Name: "old", State: client.StateHealthy, Standby: client.StandbySuperseded}}
	var whole, folded strings.Builder
	printVolumes(&whole, list, false)
	wantAll(t, whole.String(), "healthy, standby", "healthy, superseded")
	printVolumes(&folded, list, true)
	wantAll(t, folded.String(), "healthy, superseded", "standbys among them: 1")
}

func TestListPageAndMetricsShowTheUseOfAVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 3, nil)
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		o := operator{Cluster: c}
		o.do("volume create db 8MiB --servers b,c --witnesses a", 0, "")
		c.ConnectTo(1, "db").Write(0, servertest.Noise(servertest.Seeded(t), 1<<20))
		o.settle()
		o.do("volume list --name db", 0, "8 MiB  1 MiB used")
		o.do("volume list --name db --json", 0, `"used_bytes": 1048576`)
		wantAll(t, c.Page(0, "/"), `<td data-of="Used" class="n">1 MiB</td>`)
		wantAll(t, c.Page(1, "/metrics?brief=1"), `blockrepl_volume_used_bytes{cluster="lab",volume="db"} 1.048576e+06`)
		if strings.Contains(c.Page(0, "/metrics"), `blockrepl_volume_used_bytes{cluster="lab",volume="db"}`) {
			t.Error("the witness reports a use")
		}
	})
}
