package commands

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// The archived volume of these tests has pieces of noise, each in an object of its own.
const pieceCount, pieceBytes = 48, 16 << 10

// afterLoss runs f on a new cluster whose archive has a volume db with that content. The snapshot "half" has its first half.
func afterLoss(t *testing.T, f func(o operator, reads *dataReads, content string)) {
	atCluster(t, func(old operator) {
		content := string(servertest.Noise(servertest.Seeded(t), pieceCount*pieceBytes))
		for off := 0; off < len(content); off += pieceBytes {
			if off == len(content)/2 {
				old.do("snapshot create vol0@half", 0, "is taken")
			}
			old.put("vol0", int64(off), content[off:off+pieceBytes])
			time.Sleep(12 * time.Second)
		}
		old.do("volume rename vol0 db", 0, "")
		o, reads := old.burnDown(3, "lab")
		f(o, reads, content)
	})
}

// during runs a line slowly, and calls upset when most of the archive is read.
func (o operator) during(reads *dataReads, line string, upset func(interrupt func())) (int, string) {
	reads.reset(2 * time.Second)
	defer reads.reset(0)
	ctx, cancel := context.WithCancel(o.T.Context())
	defer cancel()
	over := make(chan struct{})
	go func() {
		defer close(over)
		for reads.soFar() < pieceCount-12 && clock.Sleep(ctx, 100*time.Millisecond) {
		}
		upset(cancel)
	}()
	var out bytes.Buffer
	code := Run(ctx, strings.Fields(line), Env{Stdout: &out, Stderr: &out, Transport: func(client.Addr) http.RoundTripper { return o }})
	cancel()
	<-over
	return code, out.String()
}

// wantImages reads each server's own image, and wants that no journal has had the content.
func (o operator) wantImages(name, content string) {
	o.T.Helper()
	o.settle()
	o.do("status", 0, "")
	for _, s := range o.Servers {
		v, got := s.Volume(name), make([]byte, len(content))
		if err := v.Image.ReadAt(got, 0); err != nil || string(got) != content {
			o.T.Errorf("the image of server %s differs: %v", s.ID(), err)
		}
		if n := v.State().Committed; n > pieceCount/2 {
			o.T.Errorf("the volume has %d records", n)
		}
	}
}

// recordBytes returns the size of a volume's records in the archive.
func (o operator) recordBytes(name string) (n int64) {
	o.Must(nil, o.bucket.At(0).List(o.T.Context(), fmt.Sprintf("volumes/%s/records", o.Servers[0].Volume(name).UUID()), "", func(object objstore.Object) error {
		n += object.Bytes
		return nil
	}))
	return n
}

func TestRestoreFillsTheImagesAndIsArchivedByABase(t *testing.T) {
	afterLoss(t, func(o operator, reads *dataReads, content string) {
		o.do("backup restore db --history 1h --iops 500", 0, "db holds what it held")
		if st := o.Servers[0].Volume("db").Archived(); st == nil || st.Has(1) {
			o.T.Errorf("before its first base, the status is %+v", st)
		}
		// Each of two plans reads the list of the base's objects, and the restore its directory and its page. The new
		// volume's first base may have read its own list twice by now.
		const indexReads = 6
		if n := reads.reset(0); n > pieceCount+4+indexReads {
			o.T.Errorf("%d objects were read, and the archive has %d", n, pieceCount)
		}
		o.wantVolumes("db vol0")
		o.wantImages("db", content)
		o.do("backup wait db --timeout 5m", 0, "can be restored")
		if n := o.recordBytes("db"); n >= pieceBytes {
			o.T.Errorf("%d bytes were uploaded as records", n)
		}
		o.do("backup restore --all db", 0, "")
		wantAll(t, o.do("backup restore again --source "+o.Servers[0].Volume("db").UUID().String(), 0, "again holds"), "iops 500", "history 1h")
		o.wantImages("again", content)

		o.do("backup restore again --source db@half", 0, "again holds") // no client has written to it
		half := len(content) / 2
		o.want("again", 0, content[:half]+strings.Repeat("\x00", half))
	})
}

// Longhorn's issues 1270, 6522 and 12830: a copy that crashed during a restore was later taken for a whole one.
func TestCopyThatRestartsDuringARestoreGetsAResync(t *testing.T) {
	afterLoss(t, func(o operator, reads *dataReads, content string) {
		code, out := o.during(reads, "backup restore db --servers a,b,c", func(func()) { o.Kill(2); o.Start(2) })
		if code != 0 {
			o.T.Fatalf("exit %d:\n%s", code, out)
		}
		o.wantImages("db", content)
	})
}

func TestInterruptedRestoreContinuesOnlyWithTheSameMomentAndEnoughImages(t *testing.T) {
	for name, c := range map[string]struct {
		restarts []int
		again    string
		resumes  bool
	}{
		"no server restarts":  {nil, "", true},
		"the reader restarts": {[]int{0}, "", true},
		"a majority restarts": {[]int{1, 2}, "", false},
		"another moment":      {nil, " --at 40", false},
	} {
		t.Run(name, func(t *testing.T) {
			afterLoss(t, func(o operator, reads *dataReads, content string) {
				code, out := o.during(reads, "backup restore db --servers a,b,c", func(interrupt func()) { interrupt() })
				if code == 0 {
					o.T.Fatalf("it was not interrupted:\n%s", out)
				}
				o.wantVolumes("db.partial vol0")
				for _, i := range c.restarts {
					o.Kill(i)
					o.Start(i)
				}
				o.settle()
				out = o.do("backup restore db --json"+c.again, 0, `"volume": "db"`)
				if strings.Contains(out, `"resumed"`) != c.resumes {
					o.T.Errorf("resumed: want %t\n%s", c.resumes, out)
				}
				if c.again != "" {
					content = content[:2*pieceBytes]
					o.want("db", pieceCount/2*pieceBytes, strings.Repeat("\x00", pieceCount/2*pieceBytes))
				}
				o.wantImages("db", content)
			})
		})
	}
}

func TestRestoreRefusesThePartialVolumeOfAnotherBackup(t *testing.T) {
	afterLoss(t, func(o operator, reads *dataReads, _ string) {
		o.do("backup restore other --source db", 0, "other holds")
		o.do("backup wait other --timeout 5m", 0, "can be restored")
		if code, out := o.during(reads, "backup restore db", func(interrupt func()) { interrupt() }); code == 0 {
			o.T.Fatalf("it was not interrupted:\n%s", out)
		}
		o.settle()
		o.do("backup restore db --source other", term.ExitRefused, "blockrepl volume remove db.partial")
		o.do("backup restore db", 0, "db holds")
	})
}

func TestRestoreFailsWithoutAMajorityOfImages(t *testing.T) {
	afterLoss(t, func(o operator, reads *dataReads, content string) {
		code, out := o.during(reads, "backup restore db --servers a,b,c", func(func()) {
			for i := 1; i < 3; i++ {
				o.Kill(i)
				o.Start(i)
			}
		})
		if code != term.ExitError || !strings.Contains(out, "holds only a part") {
			o.T.Fatalf("exit %d:\n%s", code, out)
		}
		o.settle()
		o.wantVolumes("db.partial vol0")
		o.do("backup restore db", 0, "db holds")
		o.wantImages("db", content)
	})
}

func TestRestoreIntoAnExistingVolumeUploadsNoRecords(t *testing.T) {
	afterLoss(t, func(o operator, reads *dataReads, content string) {
		o.do("volume create there 64MiB --servers a,b,c", 0, "") // a restores, and as the master it leaves the uploads to b
		// The plan must take no time: an image in memory has no holes, so the archive would begin with the empty volume.
		there := o.Servers[0].Volume("there")
		reads.while = func() bool { return there.Filling() != "" }
		reads.reset(10 * time.Second)
		o.do("backup restore there --source db", 0, "there holds")
		o.do("backup wait there --timeout 5m", 0, "can be restored")
		if there.Archived().Sends {
			o.T.Fatal("the restoring server is the sender, so no other server had to notice the restore")
		}
		if n := o.recordBytes("there"); n >= pieceBytes {
			o.T.Errorf("%d bytes were uploaded as records", n)
		}
		o.do("backup restore again --source there", 0, "again holds")
		o.want("again", 0, content)
	})
}

func TestRestoreUsesTheJournalIfThePartialVolumeHasTheImagesName(t *testing.T) {
	afterLoss(t, func(o operator, _ *dataReads, content string) {
		o.Must(o.Operator(0).Create(o.T.Context(), "db.partial", client.CreateRequest{SizeBytes: 64 << 20, Image: "db.img"}))
		id := o.Servers[0].Volume("db.partial").UUID()
		o.do("backup restore db", 0, "db holds")
		if o.want("db", 0, content); o.Servers[0].Volume("db").UUID() != id {
			o.T.Error("the volume was replaced")
		}
	})
}

func TestRestoreAllNamesACopyThatDroppedOut(t *testing.T) {
	afterLoss(t, func(o operator, reads *dataReads, content string) {
		code, out := o.during(reads, "backup restore --all db", func(func()) { o.Kill(2); o.Start(2) })
		if code != 0 || !strings.Contains(out, "not all of the volume's copies are in sync yet; see: blockrepl status db") {
			o.T.Errorf("exit %d:\n%s", code, out)
		}
		o.wantImages("db", content)
	})
}
