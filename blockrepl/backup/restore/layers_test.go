package restore_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestRestoreReadsLessThanTwiceTheData(t *testing.T) {
	const data = 1 << 20
	for name, day := range map[string]func(*modeltest.World, int) (left int64){
		"random writes": func(w *modeltest.World, _ int) int64 { w.Scatter(40, data); return data },
		"a hot spot":    func(w *modeltest.World, _ int) int64 { w.Put(0, data/4); return data },
		"trims": func(w *modeltest.World, day int) int64 {
			w.Add(record.NewTrim(int64(day)*data/16, data/16))
			w.Writes(0)
			return data - int64(day+1)*data/16
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, m := modeltest.FilledWorld(t, 2, data, false)
			w.Up[0].ChangesSince = w.ChangesSince
			for i := range 14 {
				left := day(w, i)
				b := w.NextBase(retention.Keep{})
				m.Fetched = 0
				got := modeltest.Restored(t, restore.PlanBaseOnly(w.Up[0].Archive, b, archive.TimedPos{}), nil)
				if m.Fetched >= 2*left || !bytes.Equal(got, w.Image) {
					t.Fatalf("day %d: the restore reads %d bytes for %d of data; right content: %v", i, m.Fetched, left, bytes.Equal(got, w.Image))
				}
			}
		})
	}
}

func TestPatchFetchesOnlyWhatTheStandbyLacks(t *testing.T) {
	w, m := modeltest.FilledWorld(t, 6, 2*archive.ChunkBytes, false)
	first := bytes.Clone(w.Image)
	w.Scatter(20, 2*archive.ChunkBytes)
	w.NextBase(retention.Keep{})
	later, number := bytes.Clone(w.Image), w.Commit
	w.Scatter(20, 2*archive.ChunkBytes)
	w.Add(record.NewTrim(archive.BlockBytes, archive.BlockBytes))
	w.Writes(0)
	plan := restore.PlanBaseOnly(w.Up[0].Archive, w.NextBase(retention.Keep{}), archive.TimedPos{Pos: w.Last()})
	for has, content := range map[record.Seq][]byte{0: first, number: later} {
		m.Fetched = 0
		standby := &modeltest.Frozen{Memory: modeltest.Memory{Bytes: content}}
		err := (&restore.Patcher{To: standby}).Patch(t.Context(), plan, has, func(int64) {})
		if err != nil || m.Fetched > 45*archive.BlockBytes || !bytes.Equal(standby.Bytes, w.Image) {
			t.Errorf("from number %d: %d bytes are fetched, %v; right content: %v", has, m.Fetched, err, bytes.Equal(standby.Bytes, w.Image))
		}
	}
}

func TestRestoreOfLayersResumesAtEachStep(t *testing.T) {
	w, _ := modeltest.FilledWorld(t, 7, modeltest.ImageSize, false)
	w.Scatter(30, modeltest.ImageSize)
	w.NextBase(retention.Keep{})
	sink, mark := new(modeltest.Memory), ""
	for steps := 1; ; steps++ {
		p, err := restore.PlanNewest(t.Context(), w.Up[0].Archive)
		if err != nil || p.Resume(mark) != (steps > 1) {
			t.Fatalf("step %d: %v, or the mark %q is refused", steps, err, mark)
		}
		to := &stoppingSink{Memory: sink}
		_, err = p.Restore(t.Context(), to, func(int) {
			if !to.stopped {
				mark = p.Mark()
				to.stopped = true
			}
		})
		if err == nil && (steps < 3 || !bytes.Equal(sink.Bytes, w.Image)) || err != nil && !errors.Is(err, storetest.ErrStore) {
			t.Fatalf("after %d steps: another content, or %v", steps, err)
		}
		if err == nil {
			return
		}
	}
}

type stoppingSink struct {
	*modeltest.Memory
	stopped bool
}

func (s *stoppingSink) Write(p []byte, off int64) error {
	if s.stopped {
		return storetest.ErrStore
	}
	return s.Memory.Write(p, off)
}
