package web

import (
	"net/http"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestJobsShowObstaclesAndUnlistedServers(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		o.api = func(*http.Request) any {
			return client.JobList{Unlisted: map[string]string{"c": "no link"}, Jobs: []client.Job{
				{Server: "a", Kind: "resync", Volume: "fine", State: client.JobRunning, DoneBytes: 1 << 20, TotalBytes: 4 << 20, LeftSeconds: 90},
				{Server: "a", Kind: "move", Volume: "other", State: client.JobWaiting, Obstacle: evil, NextTrySeconds: 30}}}
		}
		wantPage(t, o.send("GET", "?jobs", ""), 200, "1 MiB of 4 MiB, 1m 30s left", "next try in 30s", "&lt;img", "!<img", "jobs of server c are missing: no link")
		wantPage(t, o.send("GET", "?volume=fine", ""), 200, "1 MiB of 4 MiB", "!next try")
	})
}

func TestBackupsListEveryVolumeUnlessThereIsNoArchive(t *testing.T) {
	f := unhealthy()
	wantPage(t, get(New(f), "/?backups"), 200, "No server reports a backup")
	f.status.ClusterVolumes[0].Archive = &client.ServerArchive{Server: "a", ArchiveStatus: client.ArchiveStatus{Oldest: time.Now(), Failure: evil}}
	wantPage(t, get(New(f), "/?backups"), 200, ">failing<", ">no report<", "!>current<", "!<img")
}

func TestStandbyShowsItsLagAndItsSourcesSilence(t *testing.T) {
	f := unhealthy()
	v := &f.status.ClusterVolumes[0]
	v.Standby = &client.StandbyStatus{State: client.StandbyFollowing, Measured: true, Time: time.Now(), Spoke: time.Now(), LagSeconds: 25, SilentSeconds: 40, SourceCluster: evil}
	wantPage(t, get(New(f), "/?backups"), 200, ">standby<", ">25s<", "spoke 40s ago", "!<img")
	wantPage(t, get(New(f), "/?volume="+v.Name), 200, "<dd>25s<", "spoke 40s ago")
	v.Standby.Late = true
	wantPage(t, get(New(f), "/?backups"), 200, ">late<")
	v.Standby = &client.StandbyStatus{State: client.StandbySuperseded, Time: time.Now(), Late: true}
	wantPage(t, get(New(f), "/?backups"), 200, ">superseded<", "another cluster activated")
}

func TestOnlyARemovedVolumeOffersUndelete(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		o.api = func(*http.Request) any {
			return client.VolumeList{Removed: []client.KeptVolume{{Name: "old.1", Keepers: &client.Keepers{}}, {Name: "left.2", Copy: true, Keepers: &client.Keepers{}}}}
		}
		wantPage(t, o.send("GET", "?removed", ""), 200, "Undelete old.1", "left.2", "!Undelete left.2")
		wantPage(t, get(o.pages, "/?removed"), 200, "old.1", "!Undelete")
	})
}

func TestDoorIsMarkedAndCannotBeDrained(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		o.status.Servers[0].Disks = []client.DiskStatus{{Name: "ssd", State: client.DiskFailed}}
		o.status.Servers[1].Door = true
		wantPage(t, o.send("GET", "", ""), 200, `c</a> <span class="tag">door</span>`)
		wantPage(t, o.send("GET", "?server=c", ""), 200, "Door: ", "!Drain…")
		wantPage(t, o.send("GET", "?server=a", ""), 200, `aria-label="Drain ssd"`)
	})
}
