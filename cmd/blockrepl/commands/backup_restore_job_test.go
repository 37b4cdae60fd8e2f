package commands

import (
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorewatch"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// restoreJobs returns the restore jobs that the servers list.
func (o operator) restoreJobs() []client.Job {
	list, err := o.Operator(0).Jobs(o.T.Context(), false)
	o.Must(nil, err)
	return slices.DeleteFunc(list.Jobs, func(j client.Job) bool { return j.Kind != client.RestoreJobKind })
}

// awaitRestoreJob waits, in virtual time, until a job is over. It asks server a.
func (o operator) awaitRestoreJob(id string) (job client.RestoreJob) {
	o.T.Helper()
	for range 600 {
		if job, _ = o.Operator(0).RestoreJob(o.T.Context(), id); job.State != client.RestoreJobRunning && job.State != "" {
			return job
		}
		time.Sleep(time.Second)
	}
	o.T.Fatalf("the job has not ended: %+v\n%+v", job, o.restoreJobs())
	return job
}

// awaitFilling waits, in virtual time, until the servers list one restore job, which has restored a part of its data.
func (o operator) awaitFilling() {
	o.T.Helper()
	for range 600 {
		if jobs := o.restoreJobs(); len(jobs) == 1 && jobs[0].DoneBytes > 0 && jobs[0].DoneBytes < jobs[0].TotalBytes {
			return
		}
		time.Sleep(time.Second)
	}
	o.T.Fatalf("the servers list %+v, want one job that is under way", o.restoreJobs())
}

func TestRestoreJobOutlivesItsCommand(t *testing.T) {
	afterLoss(t, func(o operator, reads *dataReads, content string) {
		reads.reset(10 * time.Second)
		o.do("backup restore --all --timeout 1s", term.ExitError, "the server continues to plan")
		o.awaitFilling()
		wantAll(t, o.do("backup restore --all --timeout 1s", term.ExitError, "1 unfinished"), "continues on the servers", "blockrepl backup restore --cancel ")
		o.do("backup restore --cancel 12345678", term.ExitError, "no restore job")
		o.do("backup restore --cancel --dry-run", 0, "would cancel the job")

		o.bucket.SetFaults(archivetest.Faults{Refuse: 100}, 0, 1, 2)
		time.Sleep(time.Minute) // virtual time
		if jobs := o.restoreJobs(); len(jobs) != 1 || !strings.HasPrefix(jobs[0].Obstacle, "db: ") {
			o.T.Errorf("while the store refuses, the servers list %+v", jobs)
		}
		o.bucket.SetFaults(archivetest.Faults{}, 0, 1, 2)
		wantAll(t, o.do("backup restore --all", 0, "1 restored"), "is doing that already", "db is ready on a b c")
		o.wantImages("db", content)
		o.do("events", 0, "has ended: 1 restored")
		o.do("backup restore --cancel", 0, "no restore job is running")
		if jobs := o.restoreJobs(); len(jobs) > 0 {
			o.T.Errorf("after its end, the servers list %+v", jobs)
		}
	})
}

func TestRestoreJobKeepsItsBackupsUntilItIsCanceled(t *testing.T) {
	afterLoss(t, func(o operator, reads *dataReads, _ string) {
		time.Sleep(11 * time.Minute) // virtual time, after which the lost cluster counts as gone
		o.do("backup remove db --dry-run --accept-loss", 0, "would delete")
		reads.reset(10 * time.Second)
		job, err := o.Operator(1).StartRestoreJob(o.T.Context(), client.RestoreJobRequest{})
		o.Must(nil, err)
		o.do("backup remove db --yes --accept-loss", term.ExitRefused, "the job "+job.ID+" is restoring from the backups of db")
		time.Sleep(time.Second) // so the job creates db.partial while the next one is planned
		o.do("backup restore --all db --copies 2", term.ExitRefused, "is restoring the volume; wait for that job")
		o.awaitFilling()
		o.do("backup restore --cancel "+job.ID, 0, "canceled the job "+job.ID)
		o.settle()
		reads.reset(0)
		o.Kill(1)
		o.Start(1)
		time.Sleep(5 * time.Minute)
		if n, jobs := reads.soFar(), o.restoreJobs(); n > 0 || len(jobs) > 0 {
			o.T.Errorf("after the cancellation %d objects were read, and the servers list %+v", n, jobs)
		}
		o.wantVolumes("db.partial vol0")
	})
}

// The job runs on b. Each seed strikes at another moment of it, which lasts about 12 s if nothing happens.
func TestRestoreJobSurvivesCrashes(t *testing.T) {
	for name, strike := range map[string]func(o operator){
		"its server restarts": func(o operator) { o.Kill(1); o.Start(1) },
		"its server stops":    func(o operator) { o.Stop(1, true); o.Start(1) },
		"its server is lost":  func(o operator) { o.Kill(1) },
		"its server returns after the takeover": func(o operator) {
			o.Kill(1)
			time.Sleep(15 * time.Second)
			o.Start(1)
		},
		"a majority is away for long": func(o operator) {
			o.Kill(0)
			o.Kill(2)
			time.Sleep(5 * time.Minute)
			o.Start(0, 2)
		},
		"all servers restart": func(o operator) {
			for i := range 3 {
				o.Kill(i)
			}
			o.Start(0, 1, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			atCluster(t, func(old operator) {
				names := []string{"vol0", "db", "gone"}
				old.do("volume set vol0 on_degraded=majority", 0, "")
				old.do("volume create db 1MiB --iops 500", 0, "")
				old.do("volume create gone 1MiB", 0, "")
				for i := range 6 { // each write becomes an object of records
					for _, name := range names {
						old.put(name, int64(i)*4096, name)
					}
					time.Sleep(12 * time.Second)
				}
				old.do("volume remove gone --yes", 0, "")
				o, reads := old.burnDown(3, "lab")
				o.do("volume set vol0 on_degraded=majority", 0, "") // so that it can say that it is empty without b
				reads.reset(3 * time.Second)
				job, err := o.Operator(1).StartRestoreJob(o.T.Context(), client.RestoreJobRequest{})
				o.Must(nil, err)
				random := servertest.Seeded(o.T)
				after := time.Duration(random.Int64N(int64(12*time.Second))) >> (5 * random.IntN(3)) // the first steps are short
				o.T.Log("strikes after", after)
				time.Sleep(after)
				strike(o)

				var outcomes []string
				job = o.awaitRestoreJob(job.ID)
				for _, v := range job.Volumes {
					outcomes = append(outcomes, v.Volume+" "+string(v.Outcome))
				}
				if got, want := strings.Join(outcomes, ", "), "db restored, gone left-out, vol0 restored, vol0 left-out"; got != want {
					o.T.Fatalf("got %s, want %s: %+v", got, want, job.Volumes)
				}
				o.settle()
				o.wantVolumes("db vol0")
				o.want("db", 5*4096, "db")
				o.want("vol0", 5*4096, "vol0")
				_, shown := o.try("volume show db")
				wantAll(o.T, shown, "500")
				if jobs := o.restoreJobs(); len(jobs) > 0 {
					o.T.Errorf("after its end, the servers list %+v", jobs)
				}
			})
		})
	}
}

func TestRestoreAllGivesEachNameWhatItHadAtATime(t *testing.T) {
	atCluster(t, func(old operator) {
		for _, name := range []string{"blue", "green"} {
			old.do("volume create "+name+" 1MiB", 0, "")
			old.put(name, 0, "born "+name)
		}
		old.settle()
		before := time.Now().UTC().Format(time.RFC3339)
		old.settle()
		for _, names := range []string{"blue spare", "green blue", "spare green"} {
			old.do("volume rename "+names, 0, "")
		}
		o, _ := old.burnDown(1, "lab")
		o.do("backup restore --all blue green --at "+before, 0, "2 restored")
		o.want("blue", 0, "born blue")
		o.want("green", 0, "born green")
		o.do("backup restore --all blue green --at "+before, 0, "2 here already")
	})
}

// Bug: the job refused an image, which the CSI driver of 0.4.0 accepted for one claim.
func TestRestoreJobForOneVolumeTakesAnImage(t *testing.T) {
	const chosen = "/chosen.img" // on the simulated disk
	atCluster(t, func(o operator) {
		o.put("vol0", 0, "data")
		o.do("backup wait vol0", 0, "can be restored")
		q := client.RestoreJobRequest{Volume: "db", SourceUUID: o.Vol(0).UUID().String(), Options: map[string]string{"image": chosen, "servers": "a"}}
		w := restorewatch.Watcher{Admin: o.Operator(0), Request: q, Out: io.Discard, Warnings: io.Discard}
		if job, err := w.Run(o.T.Context()); err != nil {
			o.T.Fatalf("got %+v, %v", job, err)
		}
		o.want("db", 0, "data")
		if image := o.Servers[0].Volume("db").Local().Image; image != chosen {
			o.T.Errorf("the image is %q", image)
		}
	})
}

// Bug: a second restore under the same name overwrote the first in place, even under a reader.
func TestRestoreJobKeepsAFinishedRestore(t *testing.T) {
	atCluster(t, func(o operator) {
		restore := func(at string) client.RestoreJobVolume {
			q := client.RestoreJobRequest{Volume: "db", SourceUUID: o.Vol(0).UUID().String(), At: at}
			w := restorewatch.Watcher{Admin: o.Operator(0), Request: q, Out: io.Discard, Warnings: io.Discard}
			job, err := w.Run(o.T.Context())
			if job == nil {
				o.T.Fatal(err)
			}
			return job.Volumes[0]
		}
		o.put("vol0", 0, "first")
		o.do("backup wait vol0", 0, "can be restored")
		restore("")
		o.put("vol0", 0, "later")
		o.do("snapshot create vol0@monday", 0, "monday")
		o.do("backup wait vol0", 0, "can be restored")
		if v := restore(""); v.Outcome != client.RestorePresent {
			o.T.Errorf("the same request again: %+v", v)
		}
		if v := restore("monday"); v.Code != client.CodeRefused || !strings.Contains(v.Reason, "exists") {
			o.T.Errorf("another moment: %+v", v)
		}
		o.want("db", 0, "first")
	})
}
