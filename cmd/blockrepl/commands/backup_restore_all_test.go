package commands

import (
	"bytes"
	"context"
	"encoding/json"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// dataReads counts the reads of records and chunks, and can slow them down.
type dataReads struct {
	mu    sync.Mutex
	count int
	delay time.Duration
	while func() bool // if set, it says whether a read is delayed
}

func (d *dataReads) reset(delay time.Duration) (count int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	count, d.count, d.delay = d.count, 0, delay
	return count
}

func (d *dataReads) soFar() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.count
}

type countingStore struct {
	objstore.Store
	*dataReads
}

func (s countingStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if strings.Contains(name, "/records/") || strings.Contains(name, "/chunks/") {
		s.mu.Lock()
		delay := s.delay
		if s.while != nil && !s.while() {
			delay = 0
		}
		s.count++
		s.mu.Unlock()
		if !clock.Sleep(ctx, delay) {
			return nil, ctx.Err()
		}
	}
	return s.Store.Get(ctx, name, bytesMax)
}

// burnDown ends the cluster, and returns a new one of n servers with the same archive and an unwritten vol0.
func (o operator) burnDown(n int, name string) (operator, *dataReads) {
	time.Sleep(40 * time.Second) // virtual time, in which the archive gets everything
	o.KillAll()
	time.Sleep(time.Minute)
	return o.secondSite(n, name)
}

// secondSite is like burnDown, but leaves the first cluster as it is.
func (o operator) secondSite(n int, name string) (operator, *dataReads) {
	reads := new(dataReads)
	c := servertest.NewMemCluster(o.T, n, func(s *server.Options) {
		s.Cluster, s.Rand, s.Archive = name, rand.Uint64, &uploader.Options{Store: countingStore{o.bucket.At(int(s.ID[0] - 'a')), reads}}
	})
	c.Volume.Size = 2 << 20
	all := []int{0, 1, 2}[:n]
	c.Start(all...)
	c.AwaitHealthy(all...)
	next := operator{c, o.bucket}
	next.settle()
	return next, reads
}

// withCopy returns the first server that has a copy of a volume, or 0.
func (o operator) withCopy(volume string) int {
	for i, s := range o.Servers {
		if s != nil && s.Volume(volume) != nil && !s.Volume(volume).State().Witness {
			return i
		}
	}
	return 0
}

func (o operator) put(volume string, off int64, text string) {
	conn := o.ConnectTo(o.withCopy(volume), volume)
	conn.Write(off, []byte(text))
	conn.Leave()
	conn.Close()
}

// want reads a volume through the first server that has a copy, without becoming its writer.
func (o operator) want(volume string, off int64, text string) {
	o.T.Helper()
	conn := o.ConnectTo(o.withCopy(volume), volume)
	defer conn.Close()
	conn.WantRead(off, []byte(text))
}

func (o operator) wantVolumes(names string) {
	o.T.Helper()
	list, err := o.Operator(0).Volumes(o.T.Context())
	var got []string
	for _, v := range list.Volumes {
		got = append(got, v.Name)
	}
	if err != nil || strings.Join(got, " ") != names {
		o.T.Fatalf("the cluster has %v, %v; want %s", got, err, names)
	}
}

func wantAll(t *testing.T, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("%q is missing in:\n%s", text, out)
		}
	}
}

func TestRestoreAllBringsBackTheClusterAndNamesWhatStaysBehind(t *testing.T) {
	atCluster(t, func(old operator) {
		long := strings.Repeat("l", 64)
		old.do("volume create db 4MiB --shared --iops 2k --label shop/orders --snapshots daily:7 --history 1h", 0, "")
		for _, name := range []string{"gone", "empty", long} {
			old.do("volume create "+name+" 1MiB", 0, "")
		}
		for _, name := range []string{"vol0", "db", "gone", long} {
			old.put(name, 0, "monday's")
		}
		old.settle()
		old.do("snapshot create db@monday", 0, "")
		old.put("db", 0, "tuesday's")
		old.settle()
		old.do("volume remove gone --yes --disconnect", 0, "")

		o, reads := old.burnDown(2, "new")
		o.do("backup restore --all nothing-*", term.ExitError, "matches no volume")
		o.do("backup restore --all --cluster other", term.ExitRefused, "belong to lab")
		o.do("backup restore --all --at 17", term.ExitUsage, "numbers of its own")
		o.do("backup restore --all --dry-run", 0, "4 would be restored")
		o.wantVolumes("vol0")
		wantAll(t, o.do("backup restore --all", 0, "4 restored"), "gone (", "it was removed at", "copies=3 becomes 2",
			"which was never written", "blockrepl backup restore NEW --source db@monday")
		o.wantVolumes("db empty " + long + " vol0")
		o.want("db", 0, "tuesday's")
		o.want("vol0", 0, "monday's")
		if size := o.Vol(0).State().Size; size != old.Volume.Size {
			t.Errorf("vol0 has %d bytes, want %d", size, old.Volume.Size)
		}
		wantAll(t, o.do("volume show db --json", 0, ""), "shop/orders", "daily:7", "2000", `"shared": true`, "3600")

		time.Sleep(40 * time.Second) // the restored volumes are archived themselves
		reads.reset(0)
		o.do("backup restore --all --dry-run", 0, "4 here already")
		planning := reads.reset(0) // a plan reads the last records, which show whether a rollback was under way
		o.do("backup restore --all", 0, "0 restored, 4 here already")
		if n := reads.reset(0); n > planning {
			t.Errorf("the second run reads %d objects of data, and its plan needs %d", n, planning)
		}
		o.put("db", 0, "wednesday's")
		o.do("backup restore monday --source db@monday", 0, "the label is left out")
		o.want("monday", 0, "monday's")

		o, _ = o.burnDown(1, "third")
		wantAll(t, o.do("backup restore --all", 0, "5 restored"), "has taken its place")
		o.want("db", 0, "wednesday's")
	})
}

func TestRestoreAllTakesOneMomentAndAFailureStopsNoOther(t *testing.T) {
	atCluster(t, func(old operator) {
		names := []string{"vol0", "db", "web", "used"}
		for _, name := range names[1:] {
			old.do("volume create "+name+" 1MiB", 0, "")
		}
		ended := map[string]time.Time{}
		for _, day := range []string{"monday", "tuesday", "today"} {
			for _, name := range names {
				old.put(name, 0, day)
			}
			old.settle()
			old.do("snapshot create db@"+day+" used@"+day+" vol0@"+day, 0, "")
			ended[day] = time.Now()
			old.settle()
		}
		old.do("volume remove used --yes", 0, "")
		old.do("volume create young 1MiB", 0, "")
		old.put("young", 0, "today")
		web := old.Servers[0].Volume("web").UUID().String()

		o, _ := old.burnDown(3, "new")
		o.do("volume create used 1MiB", 0, "")
		o.put("used", 0, "mine")
		o.do("backup restore --all d*", term.ExitRefused, "add --cluster lab")
		o.wantVolumes("used vol0")
		wantAll(t, o.do("backup restore --all d* w* --at monday --copies 2 --cluster lab", term.ExitError, "1 restored, 1 failed"), `no snapshot "monday" of volume web`)
		o.wantVolumes("db used vol0")
		o.want("db", 0, "monday")

		o.bucket.Lose(web+"/bases/", func(all []string) []string { return all })
		o.do("volume remove used --yes", 0, "")
		out := o.do("backup restore --all --json --at "+time.Until(ended["tuesday"]).String(), term.ExitError, "not restored: web")
		var r client.RestoreJob
		if err := json.NewDecoder(strings.NewReader(out)).Decode(&r); err != nil || r.At == "" || !strings.Contains(out, "--at "+r.At) || !strings.Contains(out, "it was created later") {
			t.Errorf("the moment is %q, %v:\n%s", r.At, err, out)
		}
		o.wantVolumes("db used vol0")
		for _, name := range []string{"db", "used", "vol0"} {
			o.want(name, 0, "tuesday")
		}
		o.put("db", 0, "mine")
		o.do("backup restore --all db --at today", term.ExitRefused, "has written to the volume db")
		o.want("db", 0, "mine")
	})
}

func TestRestoreAllResumesInTheMiddleOfAVolume(t *testing.T) {
	const parts = 120 // several times as many as a restore has in flight
	atCluster(t, func(old operator) {
		for i := range parts { // each write becomes an object of records
			old.put("vol0", int64(i)*8192, strings.Repeat(string(rune('A'+i%26)), 12000))
			time.Sleep(12 * time.Second)
		}
		o, reads := old.burnDown(3, "lab")
		reads.reset(2 * time.Second)
		ctx, cancel := context.WithCancel(o.T.Context())
		defer cancel()
		go func() {
			for reads.soFar() < parts-4 && clock.Sleep(ctx, 100*time.Millisecond) {
			}
			cancel()
		}()
		var out bytes.Buffer
		env := Env{Stdout: &out, Stderr: &out, Transport: func(client.Addr) http.RoundTripper { return o }}
		if code := Run(ctx, strings.Fields("backup restore --all"), env); code != term.ExitError || !strings.Contains(out.String(), "1 unfinished") {
			o.T.Fatalf("exit %d:\n%s", code, &out)
		}
		o.do("backup restore --cancel", 0, "0 restored; unfinished: vol0")
		o.wantVolumes("vol0.partial")
		o.Kill(1)
		o.Start(1)
		o.settle()
		reads.reset(0)
		o.do("backup restore --all", 0, "the restore was resumed")
		if n := reads.reset(0); n > parts*3/4 {
			t.Errorf("the second run reads %d of %d objects", n, parts)
		}
		o.do("backup wait vol0 --timeout 5m", 0, "can be restored")
		for i := range parts {
			o.want("vol0", int64(i)*8192, strings.Repeat(string(rune('A'+i%26)), 8192))
		}
	})
}

func TestRestoreAllRefusesADamagedDescriptionAndLaggingLists(t *testing.T) {
	atCluster(t, func(old operator) {
		old.put("vol0", 0, "data")
		id := old.Vol(0).UUID().String()
		o, _ := old.burnDown(1, "lab")
		o.bucket.SetFaults(archivetest.Faults{ListLag: time.Hour}, 0)
		o.do("backup restore --all", term.ExitError, "lists lag")
		o.bucket.SetFaults(archivetest.Faults{}, 0)
		o.Must(nil, o.bucket.At(0).Put(o.T.Context(), "descriptions/"+id, []byte("rubbish"), false))
		o.do("backup restore --all", term.ExitRefused, "the description of volume vol0 cannot be used")
		o.do("backup restore other --source "+id, term.ExitRefused, "add --accept-loss")
		o.wantVolumes("vol0")
		o.do("backup restore --all --accept-loss", 0, "1 restored")
		o.want("vol0", 0, "data")
	})
}

func TestRestoreAllReplacesUnreachableVolumesOnlyOnRequest(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create db 1MiB --servers c", 0, "")
		conn := o.ConnectTo(2, "db")
		conn.Write(0, []byte("data"))
		o.settle()
		o.Kill(2)
		o.settle()
		o.do("backup restore --all", term.ExitRefused, "add --no-majority")
		o.do("backup restore --all --no-majority", 0, "1 restored, 1 here already")
		o.wantVolumes("db vol0")
	})
}
