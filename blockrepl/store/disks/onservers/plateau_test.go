package disks_test

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
)

// footprint is what a server takes below one directory, apart from its images. records is the size of the journal's
// tables and write-ahead logs. The other files include logs that grow until they reach a bound of their own, which takes
// longer than this test: pebble's MANIFEST, and the changes of blocks and of checksums.
type footprint struct{ open, files, records, other int64 }

func footprintOf(dir string) (f footprint) {
	descriptors, _ := filepath.Glob("/proc/self/fd/*")
	for _, d := range descriptors {
		if path, _ := os.Readlink(d); strings.HasPrefix(path, dir+"/") {
			f.open++
		}
	}
	_ = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() && !strings.HasSuffix(path, ".img") { // a file may just have been removed
			f.files++
			if ext := filepath.Ext(path); ext == ".sst" || ext == ".log" {
				f.records += info.Size()
			} else {
				f.other += info.Size()
			}
		}
		return nil
	})
	return f
}

func (f footprint) atLeast(g footprint) footprint {
	return footprint{max(f.open, g.open), max(f.files, g.files), max(f.records, g.records), max(f.other, g.other)}
}

// Four volumes on one disk get 4 KiB every second, and one on another disk every four seconds. The files are real.
// The memtables are small, so that even the quiet journal goes through its longest cycle of cleaning several times.
func TestEightHoursOfSmallWritesReachAPlateau(t *testing.T) {
	if os.Getenv("BLOCKREPL_CAMPAIGN") == "" {
		t.Skip("takes minutes; set BLOCKREPL_CAMPAIGN=1")
	}
	const hours, size = 8, 16 << 20
	synctest.Test(t, func(t *testing.T) {
		dirs := map[string]string{"busy": t.TempDir(), "quiet": t.TempDir()}
		c := servertest.NewDiskCluster(t, 1, func(o *server.Options) {
			o.Volumes, o.PeerTimeout, dirs["data"] = nil, 5*time.Second, o.DataDir
			for _, name := range []string{"busy", "quiet"} {
				o.Disks = append(o.Disks, disks.Config{Name: name, Path: dirs[name], Tags: []string{name}})
			}
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				j.MemTableBytes, j.ReserveBytes = 256<<10, -1
				return journal.Open(j)
			}
		})
		c.Start(0)
		var conns []*servertest.Conn
		for i, disk := range []string{"quiet", "busy", "busy", "busy", "busy"} {
			name := fmt.Sprint("v", i)
			c.Must(c.Operator(0).Create(t.Context(), name, client.CreateRequest{SizeBytes: size, Tags: []string{disk}}))
			conns = append(conns, c.ConnectTo(0, name))
		}
		rng := rand.New(rand.NewPCG(seeds.Next(t), 0))
		var peaks [hours]map[string]footprint
		for hour := range peaks {
			peaks[hour] = map[string]footprint{}
			for second := range 3600 {
				for i, conn := range conns {
					if i > 0 || second%4 == 0 {
						conn.Write(rng.Int64N(size/4096)*4096, servertest.Noise(rng, 4096))
					}
				}
				if time.Sleep(time.Second); second%20 == 0 {
					for name, dir := range dirs {
						peaks[hour][name] = peaks[hour][name].atLeast(footprintOf(dir))
					}
				}
			}
			t.Logf("peaks of hour %d: %+v", hour+1, peaks[hour])
		}
		for name := range dirs {
			var early, late footprint
			for hour := range hours / 2 {
				early, late = early.atLeast(peaks[hour][name]), late.atLeast(peaks[hours/2+hour][name])
			}
			// What grows steadily has doubled. At any hour pebble may keep one more write-ahead log, which adds a quarter.
			if late.open > early.open*5/4 || late.files > early.files*5/4 || late.records > early.records*3/2 {
				t.Errorf("%s: the peaks have risen from %+v in the first four hours to %+v", name, early, late)
			}
		}
	})
}
