package web

import (
	"context"
	"errors"
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

var (
	asViewer = access.Identity{Kind: access.Certificate, Name: "tom", Role: access.Viewer}
	asEve    = access.Identity{Kind: access.Certificate, Name: "eve", Role: access.Operator, Projects: []string{"shop"}}
)

// atWorkstation replaces the pages by those of `blockrepl web`. Their polls fail while *failure is not nil.
func (o *operator) atWorkstation(id access.Identity) (failure *error) {
	failure = new(error)
	o.pages = NewRemote(Remote{Client: client.NewWithTransport("a", direct{o.fakeCluster}), Identity: id, Flags: []string{"--host", "a"},
		Poll: func(ctx context.Context) (client.ClusterStatus, error) { return o.PollStatus(ctx, ""), *failure }})
	return failure
}

// answering makes the fake server answer the requests whose paths end in a key of answers.
func (o *operator) answering(answers map[string]any) {
	others := o.api
	o.api = func(r *http.Request) any {
		if answer, ok := answers[path.Base(r.URL.Path)]; ok {
			return answer
		}
		return others(r)
	}
}

func TestEachRoleGetsOnlyItsButtons(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		o.status.Projects = []client.Project{{Name: "shop", Patterns: []string{"fin?"}}}
		o.status.ClusterVolumes[0].Roster = []client.MemberStatus{{Server: "a", InSync: true}}
		o.status.ClusterVolumes[0].Master = "c"
		o.answering(map[string]any{
			"bookmarks": client.VolumeSnapshots{Snapshots: []client.Snapshot{{Name: "monday"}}},
			"status":    client.Status{Volumes: []client.VolumeStatus{{Name: "fine"}}},
		})
		o.atWorkstation(atAdmin)
		wantPage(t, o.send("GET", "?volume=fine", ""), 200, "do=grow", `value="promote"`)
		wantPage(t, o.send("GET", "?server=a", ""), 200, "Drain…")
		wantPage(t, o.send("GET", "?do=create", ""), 200, "no-majority", `name="image"`, "!must match")

		o.atWorkstation(asEve)
		wantPage(t, o.send("GET", "", ""), 200, "operator eve on a", "do=create", "?jobs")
		wantPage(t, o.send("GET", "?volume=fine", ""), 200, "do=grow", "do=rollback", `value="hold"`, `!value="promote"`)
		wantPage(t, o.send("GET", "?server=a", ""), 200, "!Drain…", "!Cordon…")
		wantPage(t, o.send("GET", "?do=create", ""), 200, "!no-majority", `!name="image"`, "must match one of: fin?")
		wantPage(t, o.send("POST", "", "do=drain&server=a"), 403, "manage-servers", "project shop")
		wantPage(t, o.send("GET", o.preview(snapshotForm), ""), 200, "fine@monday --host a")

		o.atWorkstation(asViewer)
		for _, query := range []string{"", "?volume=fine", "?server=a", "?backups", "?archive", "?removed"} {
			wantPage(t, o.send("GET", query, ""), 200, "viewer tom on a, read-only", "!do=", `!name="do"`)
		}
		wantPage(t, o.send("POST", "", snapshotForm), 403)
		wantPage(t, get(New(o.fakeCluster), "/?archive"), 403)
		o.wantRan()
	})
}

func TestFailedPollHidesTheClusterUntilTheServerAnswers(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		failure := o.atWorkstation(asEve)
		task := o.preview(snapshotForm)
		*failure = errors.New("the certificate is revoked " + evil)
		time.Sleep(pollEvery)
		for _, query := range []string{"", "?volume=fine", "?removed"} {
			wantPage(t, o.send("GET", query, ""), 503, "is revoked", "data-live", "!fine", "!<img")
		}
		wantPage(t, o.send("POST", task, ""), 503, "is revoked")
		o.wantRan()
		*failure = nil
		time.Sleep(pollEvery)
		wantPage(t, o.send("GET", "", ""), 200, "fine")
	})
}

func TestProjectsShowTheirUseBesideTheirQuota(t *testing.T) {
	f := unhealthy()
	wantPage(t, get(New(f), "/"), 200, `<section id="projects" hidden>`, `!name="project"`, "!sort=project")
	f.status.ClusterVolumes[0].Project = "shop"
	f.status.Projects = []client.Project{{Name: "shop", Patterns: []string{"f*"},
		Quota: client.ProjectQuota{SizeBytes: 2 << 30, Volumes: 1, IOPS: 500}, Use: client.ProjectUse{SizeBytes: 1 << 30, Volumes: 2}}}
	wantPage(t, get(New(f), "/"), 200, "1 GiB of 2 GiB", "2 of 1", `high="0.999" optimum="0" value="1"`, `value="0.500"`, "over its quota", "500 requests/s", `"Project"><a href="./?project=shop`)
	wantPage(t, get(New(f), "/?project=shop"), 200, "?volume=fine", "!?volume=%3cimg")
}

// A new volume showed the latency of the records that had created it.
func TestUnusedVolumeShowsNoLatency(t *testing.T) {
	for served, want := range map[client.ServedStatus]string{{}: "!7.0 ms", {Clients: 1}: "!7.0 ms", {Clients: 1, Writes: 1}: "7.0 ms"} {
		status := client.ClusterStatus{ClusterVolumes: []client.ClusterVolume{{Name: "db", State: client.StateHealthy,
			Served: []client.ServedStatus{served}, Slowest: &client.ServerWait{WaitStatus: client.WaitStatus{MedianMilli: 7}}}}}
		poll := func(context.Context) (client.ClusterStatus, error) { return status, nil }
		wantPage(t, get(newPages(api{}, newWatchOf(poll, unhealthy().Events), nil), "/"), 200, want)
	}
}

func TestRestoreIsChosenFromTheArchiveAndRunsAsAJob(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		job := func(state client.RestoreJobState, outcome client.RestoreOutcome) client.RestoreJob {
			return client.RestoreJob{ID: "j1", Server: "a", State: state, Volumes: []client.RestoreJobVolume{{Volume: "old", Outcome: outcome, Reason: "a chunk is damaged"}}}
		}
		answers := map[string]any{
			"archive": client.ArchiveList{Volumes: []client.ArchiveVolume{{Volume: "fine", UUID: "u1", Unwritten: true}, {Volume: evil, UUID: "u2"}}},
			"jobs":    client.JobList{Jobs: []client.Job{{Server: "a", Kind: client.RestoreJobKind, Detail: "job j1", DoneBytes: 1 << 20, TotalBytes: 4 << 20}}},
			"j1":      job(client.RestoreJobRunning, ""),
		}
		o.answering(answers)
		var ended atomic.Bool
		whileRunning := o.api
		o.api = func(r *http.Request) any {
			if ended.Load() && path.Base(r.URL.Path) == "j1" {
				return job(client.RestoreJobEnded, client.RestoreFailed)
			}
			return whileRunning(r)
		}
		wantPage(t, o.send("GET", "?archive", ""), 200, "source=u1&amp;name=fine-restored", "!source=u2", "!<img")
		const form = "do=restore&source=u1&name=old&at=-1h"
		for outcome, want := range map[client.RestoreOutcome]string{client.RestorePresent: "choose another name", client.RestoreFailed: "is damaged"} {
			o.report = job(client.RestoreJobEnded, outcome)
			wantPage(t, o.send("POST", "", form), 422, want)
		}
		o.report = job(client.RestoreJobEnded, client.RestorePlanned)
		o.result = job(client.RestoreJobRunning, "")
		task := o.preview(form)
		at := client.Moment{Time: time.Now().UTC().Add(-time.Hour)}.String()
		wantPage(t, o.send("GET", task, ""), 200, "backup restore old --source u1 --at "+at)
		time.Sleep(time.Minute)
		o.send("POST", task, "")
		o.wantRan(`{"at":"` + at + `","source_uuid":"u1","volume":"old"}`)
		wantPage(t, o.send("GET", task, ""), 200, "1 MiB of 4 MiB")
		if running := o.pages.(*Pages).Running(); len(running) != 1 {
			t.Errorf("running: %q", running)
		}
		ended.Store(true)
		time.Sleep(time.Minute)
		wantPage(t, o.send("GET", task, ""), 200, "is damaged", "!>done<")
	})
}

func TestActivationNeedsTheNameAndReportsEachFailure(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		o.status.ClusterVolumes[0].Standby = &client.StandbyStatus{State: client.StandbyFollowing}
		wantPage(t, o.send("GET", "?backups", ""), 200, "do=activate&amp;volume=fine", "do=activate-all")
		o.report = client.ActivateReport{Volumes: []client.Activation{{Volume: "fine", SourceUUID: "u1", Incomplete: "the archive is silent"}}}
		o.result = o.report
		task := o.preview("do=activate&volume=fine")
		wantPage(t, o.send("POST", task, ""), 422, "backup activate fine", "may be missing: the archive is silent", "Type fine to confirm")
		o.send("POST", task, "confirm=fine")
		wantPage(t, o.send("GET", task, ""), 200, "<b>fine</b> is active")

		o.report = client.ActivateReport{Volumes: []client.Activation{{Volume: "fine"}, {Volume: "logs", Failure: "no standby"}}}
		o.result = o.report
		task = o.preview("do=activate-all")
		wantPage(t, o.send("POST", task, "confirm=fine"), 422, "backup activate --all", "cannot be activated: no standby", "Type lab to confirm")
		o.send("POST", task, "confirm=lab")
		wantPage(t, o.send("GET", task, ""), 200, "logs is not active: no standby", "!>done<")
		o.wantRan(`{"volumes":["fine"]}`, `{"all":true}`)

		o.atWorkstation(asEve)
		wantPage(t, o.send("GET", "?backups", ""), 200, "!do=activate")
	})
}

// CommandsOfForms previews and confirms every form. It calls visit with the form's right and each command that it sends.
func CommandsOfForms(t *testing.T, visit func(do string, right access.Action, r *http.Request)) {
	for do, a := range actions {
		asOperator(t, func(t *testing.T, o *operator) {
			sent := 0
			o.api = func(r *http.Request) any {
				if r.Method != http.MethodGet {
					sent++
					visit(do, a.right, r)
				}
				return nil
			}
			form := "do=" + do + "&volume=fine&server=a&disk=ssd&removed=old&snapshot=monday&source=u1&name=new&size=1G&at=monday&iops=100"
			w := o.send("POST", "", form)
			if task := w.Header().Get("Location"); strings.HasPrefix(task, "?job=") {
				o.send("POST", task, "confirm=fine")
			}
			if sent == 0 {
				t.Errorf("%s has sent no command:\n%s", do, w.Body)
			}
		})
	}
}

func TestRestoreOfAReusedSnapshotNameIsRefused(t *testing.T) {
	asOperator(t, func(t *testing.T, o *operator) {
		const form = "do=restore&source=u1&name=old&at=monday"
		o.report = client.RestoreJob{Volumes: []client.RestoreJobVolume{{Volume: "old", Outcome: client.RestorePlanned}}}
		o.preview(form)
		o.wantRan(`{"among":["u1"],"at":"monday"}`)
		o.result = &client.CommandError{Code: client.CodeRefused, Cause: client.CauseAmbiguous, Text: "monday is not the one"}
		wantPage(t, o.send("POST", "", form), 422, "monday is not the one")
	})
}
