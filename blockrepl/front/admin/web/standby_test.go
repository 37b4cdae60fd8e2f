package web

import (
	"net/http"
	"path"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// withVolume returns a cluster of one server and the healthy volume db.
func withVolume(edit func(*client.ClusterVolume)) *fakeCluster {
	f := unhealthy()
	f.status.Servers = f.status.Servers[:1]
	f.status.ClusterVolumes = []client.ClusterVolume{{Name: "db", State: client.StateHealthy, Server: "a", Master: "a"}}
	edit(&f.status.ClusterVolumes[0])
	return f
}

// The heading said "healthy" while `status` ended with 4.
func TestHeadingHasTheVerdictOfStatus(t *testing.T) {
	for want, kind := range map[string]client.FindingKind{
		"another cluster has taken over": finding.Superseded, "a standby is late": finding.LateStandby, "the archive is late": finding.LateArchive,
	} {
		edit := func(v *client.ClusterVolume) { *v = found(*v, kind, "it is so", finding.None) }
		wantPage(t, get(New(withVolume(edit)), "/"), 200, `<span class="state failed">needs you</span></h1>`, want)
	}
	lacking := withVolume(func(*client.ClusterVolume) {})
	lacking.status.MissingStandbys = []client.MissingStandby{{Name: "logs", Reason: "no space"}}
	wantPage(t, get(New(lacking), "/"), 200, "needs you</span></h1>", "followed volume logs", "no space")
	f := withVolume(func(*client.ClusterVolume) {})
	f.status.Servers = unhealthy().status.Servers
	wantPage(t, get(New(f), "/"), 200, "a server needs a look</span></h1>")
}

func TestStandbyIsMarkedAndOffersNoButtonThatIsRefused(t *testing.T) {
	for state, want := range map[client.StandbyState][]string{
		"":                       {"!>standby<", "!>superseded<", "do=grow", "do=rollback", `value="rollback"`, `value="hold"`},
		client.StandbySuperseded: {">superseded<", "do=grow", "do=rollback"},
		client.StandbyFollowing:  {">standby<", "do=clone", "!do=grow", "!do=rollback", `!value="rollback"`, `!value="hold"`, `!value="remove-snapshot"`},
	} {
		f := withVolume(func(v *client.ClusterVolume) {
			if state != "" {
				v.Standby = &client.StandbyStatus{State: state}
			}
		})
		f.api = func(r *http.Request) any {
			if path.Base(r.URL.Path) == "bookmarks" {
				return client.VolumeSnapshots{Snapshots: []client.Snapshot{{Name: "monday", Followed: state == client.StandbyFollowing}}}
			}
			return struct{}{}
		}
		wantPage(t, get(New(f), "/"), 200, want[0])
		wantPage(t, (&operator{t: t, pages: New(f)}).send("GET", "?volume=db", ""), 200, want...)
	}
}
