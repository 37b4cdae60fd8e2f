package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The job names and units in the results of the benchmark part "recovery".
const (
	newCopy, restoreOfThree = "a new copy", "a restore of three copies"
	largeOnDisk             = ", ten times the size on a disk"
	onColdMemory            = ", on cold memory"

	ofNbdcopy    = "× the time of nbdcopy"
	besideLight  = "of its own speed beside 100 writes a second"
	besideSteady = "of its own speed beside a steady writer"
	writerKeeps  = "of the steady writer's rate"
)

// recovery measures how long it takes to add a copy to a volume and to restore a backup, compared with nbdcopy of the
// same bytes.
func (b *bench) recovery() {
	lightLoad := writeLone.plain() + "--rate_iops=100"
	b.recoverAt(inMemory, sizeBytes(), func(r *recoverySite) {
		for range *rounds {
			plain := r.nbdcopy(touchMemory)
			rate := r.fio(r.servers[0].engine("small"), writeLone.plain()+lasting(2))[iops]
			for _, a := range r.acts() {
				alone, _ := r.timeBeside(a, "", touchMemory)
				light, _ := r.timeBeside(a, lightLoad, touchMemory)
				steady, kept := r.timeBeside(a, writeLone.plain(), touchMemory)
				b.record(a.name, figures{"s": alone, ofNbdcopy: alone / plain, besideLight: alone / light, besideSteady: alone / steady, writerKeeps: kept / rate})
			}
			plain = r.nbdcopy(coolMemory)
			for _, a := range r.acts() {
				alone, _ := r.timeBeside(a, "", coolMemory)
				light, _ := r.timeBeside(a, lightLoad, coolMemory)
				b.record(a.name+onColdMemory, figures{"s": alone, ofNbdcopy: alone / plain, besideLight: alone / light})
			}
		}
	})
	checkOnDisk()
	b.recoverAt(onDisk(), diskTimes*sizeBytes(), func(r *recoverySite) {
		plain := r.nbdcopy(touchMemory)
		for _, a := range r.acts() {
			alone, _ := r.timeBeside(a, "", touchMemory)
			b.record(a.name+largeOnDisk, figures{"s": alone, ofNbdcopy: alone / plain})
		}
	})
}

// recoverySite is a cluster with two volumes: vol0, which is full and backed up, and "small", for a competing load. Its
// spare server holds no copy at first.
type recoverySite struct {
	*site
	spare *server
}

func (b *bench) recoverAt(parent string, size int64, measure func(*recoverySite)) {
	b.use(parent)
	defer os.RemoveAll(b.dir)
	s := b.newSite(4, false)
	archive := subdir(b.dir)
	defer s.all().remove()
	for _, server := range s.servers {
		server.keys += fmt.Sprintf("\narchive = {url = %q}", "file://"+archive)
	}
	s.all().useTLS()
	s.start()
	r := &recoverySite{s, s.servers[3]}
	s.servers = s.servers[:3]
	s.create("vol0", size)
	s.create("small", 32<<20)
	s.fill(s.servers[0].engine("vol0"))
	s.command("backup", "wait", "vol0", "--timeout", "30m")
	measure(r)
}

// nbdcopy returns the seconds that nbdcopy takes to copy vol0 to a file and sync it. It takes the faster of two runs,
// because a run that other work has slowed would flatter the servers. It calls prepareMemory before each run.
func (r *recoverySite) nbdcopy(prepareMemory func()) float64 {
	once := func() float64 {
		path := subdir(r.dir) + "/plain"
		defer os.Remove(path)
		prepareMemory()
		return timed(func() { r.exec("nbdcopy", "--flush", r.servers[0].readOnly("vol0"), path) })
	}
	return min(once(), once())
}

// act is a recovery operation to be timed. do performs it, and undo removes its result for the next round.
type act struct {
	name     string
	do, undo func()
}

func (r *recoverySite) acts() []act {
	master := r.servers[0]
	spare := r.spare.id
	return []act{{newCopy, func() {
		r.command("volume", "member", "add", "vol0", spare)
		for end := time.Now().Add(time.Hour); !slices.Contains(r.status("vol0").InSync, spare); time.Sleep(20 * time.Millisecond) {
			r.spare.proc.checkRunning()
			if time.Now().After(end) {
				failf("server %s is not in sync after an hour", spare)
			}
		}
	}, func() {
		r.command("volume", "member", "remove", "vol0", spare, "--yes")
		r.retry(master.proc, func() {
			// May fail, because the server may have set its copy aside already.
			_ = catch(func() { r.command("volume", "remove", "vol0", "--copy", spare, "--yes") })
			r.purge("vol0")
		})
	}}, {restoreOfThree, func() {
		r.command("backup", "restore", "back", "--source", "vol0", "--servers", "a,b,c")
	}, func() {
		r.command("volume", "remove", "back", "--yes")
		r.retry(master.proc, func() { r.purge("back") })
	}}}
}

// purge deletes the data that a server has set aside from a removed volume or copy. Otherwise the next round could
// reuse that data, and would have less to copy.
func (r *recoverySite) purge(name string) {
	kept := regexp.MustCompile(name + `~\w+`).FindString(r.exec(*binary, "volume", "list", "--all", "--admin", r.servers[0].admin))
	if kept == "" {
		failf("nothing of %s is set aside", name)
	}
	r.command("volume", "remove", kept, "--yes", "--accept-loss")
}

func (r *recoverySite) status(name string) client.VolumeStatus {
	s := must(r.servers[0].api.Status(r.requestContext()))
	return *s.Volume(name)
}

// timeBeside times a.do while fio runs load on the volume "small"; "" means no load. It returns the seconds, and the
// load's writes per second during that time. It calls prepareMemory just before a.do.
func (r *recoverySite) timeBeside(a act, load string, prepareMemory func()) (took, rate float64) {
	defer time.Sleep(2 * time.Second) // give the servers time to free the space
	defer a.undo()
	r.exec("sync", "-f", r.dir)
	if load != "" {
		fio := r.spawn("fio", slices.Concat([]string{"fio", "--name=bench", "--thread", "--time_based=1", "--runtime=1h", "--norandommap=1", "--refill_buffers=1"},
			strings.Fields(load), r.servers[0].engine("small"))...)
		defer fio.kill()
		defer fio.checkRunning()
		time.Sleep(time.Second)
	}
	prepareMemory()
	before := r.status("small").Last
	took = timed(a.do)
	return took, float64(r.status("small").Last-before) / took
}

// touchMemory uses and frees as many pages as a restore on tmpfs needs. A virtual machine returns free pages to its host
// within seconds, and their next use is slow. Without this, the figures depend on what was deleted just before.
func touchMemory() {
	f := must(os.CreateTemp(inMemory, "bench-"))
	defer f.Close()
	check(os.Remove(f.Name()))
	for block, n := make([]byte, 1<<20), int64(0); n < 4*sizeBytes(); n += int64(len(block)) {
		must(f.Write(block))
	}
}

// coolMemory waits until a virtual machine has returned its free pages to its host. A recovery on a virtual machine that
// had little to do begins in that state.
func coolMemory() { time.Sleep(4 * time.Second) }

// recoveryTable omits the rows without any figure, because older results lack some of them.
func (r *result) recoveryTable() string {
	row := func(text, where, unit string) []string {
		return []string{text, r.figure(newCopy+where, "", unit), r.figure(restoreOfThree+where, "", unit)}
	}
	rows := [][]string{
		row("time, in multiples of `nbdcopy`", "", ofNbdcopy),
		row("the same, on cold memory", onColdMemory, ofNbdcopy),
		row("the same, tenfold size, on disk", largeOnDisk, ofNbdcopy),
		row("speed kept beside 100 writes a second", "", besideLight),
		row("the same, on cold memory", onColdMemory, besideLight),
		row("speed kept beside a steady writer", "", besideSteady),
		row("that writer keeps", "", writerKeeps),
	}
	rows = slices.DeleteFunc(rows, func(cells []string) bool { return cells[1] == "" && cells[2] == "" })
	return table([]string{"", "new copy", "restore, 3 copies"}, rows)
}
