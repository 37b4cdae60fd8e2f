package disks_test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// Bug: the image and its checksums went back together, and writes after the checkpoint had voided the samples. So the copy
// stayed in sync without an acknowledged write.
func TestDiskThatWentBackInTimeWithoutItsLogIsNotBelieved(t *testing.T) {
	for name, harm := range map[string]func(datadir.Files, string) error{
		"whole":   func(datadir.Files, string) error { return nil },
		"missing": datadir.Files.Remove,
		"missing, like the stamp": func(files datadir.Files, path string) error {
			stamps := filepath.Join(path, "..", "..", "stamps")
			names, err := files.List(stamps)
			for _, name := range names {
				err = errors.Join(err, files.Remove(filepath.Join(stamps, name)))
			}
			return errors.Join(err, files.Remove(path))
		},
		"torn": func(files datadir.Files, path string) error {
			f, err := files.Open(path)
			if err != nil {
				return err
			}
			defer f.Close()
			end, _ := f.ReadAt(make([]byte, 1<<20), 0)
			_, err = f.WriteAt([]byte("torn"), int64(end))
			return err
		},
	} {
		t.Run("checksum log is "+name, func(t *testing.T) { putBackSlowDisk(t, harm) })
	}
}

func putBackSlowDisk(t *testing.T, harmSums func(datadir.Files, string) error) {
	inLab(t, func(t *testing.T, l *lab) {
		const checkpointed = 10 * time.Second
		slow, fast := l.drives["d0"].Crashable(), l.drives["d2"].Crashable()
		l.tables = []disks.Config{{Name: "d0", Path: pathOf("d0"), Journal: pathOf("d2")}}
		l.Start(0, 1, 2)
		l.create("hit", roster.Placement{HealAfter: time.Hour})
		time.Sleep(checkpointed)
		older := slow.Synced()
		sumsLog := l.Servers[0].Volume("hit").Store().Sums.Files()[0]
		l.Must(nil, harmSums(older.Files(), strings.TrimPrefix(sumsLog, pathOf("d0"))))
		l.write(1, "hit", "acknowledged")
		c := l.ConnectTo(1, "hit")
		for range datadir.SamplesMax {
			c.Write(0, block("hot"))
			time.Sleep(time.Second)
		}
		time.Sleep(checkpointed)
		c.Write(0, block("hotter"))
		c.Close()
		time.Sleep(time.Second)
		log := fast.Synced()
		l.Kill(0)
		l.rack.Mount(pathOf("d0"), older)
		l.rack.Mount(pathOf("d2"), log)
		l.Start(0)
		l.holds("hit", "acknowledged")
	})
}

func TestOnlyCopyWithItsLogElsewhereSurvivesTheLossOfItsChecksums(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		fast, change := t.TempDir(), h.Change
		h.Change = func(o *server.Options) {
			change(o)
			o.Disks[0].Journal = fast
		}
		h.restart()
		h.write(0, "v", "second")
		time.Sleep(10 * time.Second) // past the checkpoint
		h.Kill(0)
		h.Must(nil, removeAll(filepath.Join(h.disk, "*", "sums")))
		h.Start(0)
		h.serves()
		h.reads(0, "v", "second")
	})
}
