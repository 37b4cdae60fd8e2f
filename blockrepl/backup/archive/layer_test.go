package archive_test

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestWeekOfScatteredWritesStoresUnderThreeTimesAsMuch(t *testing.T) {
	for _, how := range []string{"by the record of changes", "by the archive's records", "on a base of 0.4.0", "across gaps"} {
		t.Run(how, func(t *testing.T) {
			w, m := modeltest.FilledWorld(t, 1, 2*archive.ChunkBytes, how == "on a base of 0.4.0")
			if how != "by the archive's records" {
				w.Up[0].ChangesSince = w.ChangesSince
			}
			before, written := m.Bytes(), int64(7*20*archive.BlockBytes)
			w.BytesRead = 0
			for range 7 {
				w.Scatter(20, 2*archive.ChunkBytes)
				w.Lead()
				if how == "across gaps" {
					w.First = w.Commit
				}
				w.NextBase(retention.Keep{})
			}
			if grown := m.Bytes() - before; grown > 3*written || w.BytesRead > written {
				t.Errorf("for %d bytes of writes, the bases have read %d, and the archive has grown by %d", written, w.BytesRead, grown)
			}
			w.Newest()
		})
	}
}

func TestBaseAndRestoreSkipHoles(t *testing.T) {
	m, v := storetest.NewMemoryStore(), &modeltest.ThinVolume{Bytes: 1 << 50, Runs: 256, RunBytes: archive.BlockBytes}
	a, steps := &archive.Archive{Store: m, Volume: modeltest.VolumeID}, 0
	b, err := a.CopyChunks(t.Context(), v, archive.CopyOptions{})
	if err == nil {
		_, err = restore.PlanBaseOnly(a, b, archive.TimedPos{}).Restore(t.Context(), v, func(int) { steps++ })
	}
	if data := v.Runs * v.RunBytes; err != nil || v.Read != data || v.Written != data || b.Bytes() != data || v.Calls != 1 || steps != 1 || len(m.Objects) != 5 {
		t.Errorf("got %+v, %d steps, %d objects, %v", v, steps, len(m.Objects), err)
	}
}

func TestSlowStoreGetsMoreRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &storetest.MeteredStore{MemoryStore: storetest.NewMemoryStore(), Delay: 100 * time.Millisecond}
		a, v := &archive.Archive{Store: m, Volume: modeltest.VolumeID}, &modeltest.ThinVolume{Bytes: 1 << 40, Runs: 128, RunBytes: archive.PackBytes}
		b, err := a.CopyChunks(t.Context(), v, archive.CopyOptions{})
		if err != nil || m.MostFlying != objstore.InFlightMax {
			t.Fatalf("%d uploads at a time, %v", m.MostFlying, err)
		}
		m.MostFlying = 0
		if _, err := restore.PlanBaseOnly(a, b, archive.TimedPos{}).Restore(t.Context(), v, func(int) {}); err != nil || m.MostFlying != objstore.InFlightMax {
			t.Errorf("%d downloads at a time, %v", m.MostFlying, err)
		}
	})
}

// Each kind of object of a layer in the middle is lost or damaged.
func TestDamageInTheMiddleOfTheLayersIsFoundAndHealed(t *testing.T) {
	for i := range 8 {
		w, m := modeltest.FilledWorld(t, 3, 1<<20, false)
		ctx, a := t.Context(), w.Up[0].Archive
		var b *archive.Base
		for range 2 {
			w.Scatter(5, 1<<20)
			b = w.NextBase(retention.Keep{})
		}
		sums, err := a.ObjectsOf(ctx, b.Layers[1])
		if err != nil || len(sums) != 4 {
			t.Fatalf("%d objects, %v", len(sums), err)
		}
		sum, lost := sums[i/2], i%2 == 0
		if m.Objects[a.ChunkName(sum)][archive.FrameHeader] ^= 1; lost {
			delete(m.Objects, a.ChunkName(sum))
		}
		if c, err := restore.Verify(ctx, a, !lost, func(int, int) {}); err != nil || len(c.Damage) == 0 || !strings.Contains(c.Damage[0], sum.String()) {
			t.Errorf("case %d: verify: %+v, %v", i, c, err)
		}
		if err := a.Audit(ctx, b.BaseName, w.Up[0].Manifest().End(), new(archive.Watch)); !archive.IsDamage(err) {
			t.Errorf("case %d: audit: %v", i, err)
		}
		w.Newest()
		w.Scatter(1, 1<<20)
		b = w.NextBase(retention.Keep{})
		if err := a.Audit(ctx, b.BaseName, w.Up[0].Manifest().End(), new(archive.Watch)); err != nil || !bytes.Equal(modeltest.Restored(t, restore.PlanBaseOnly(a, b, archive.TimedPos{}), nil), w.Image) {
			t.Errorf("case %d: the next base has another content, or %v", i, err)
		}
	}
}

// storeSnapshot stores the base of a snapshot at a number, and checks its content.
func storeSnapshot(w *modeltest.World, number record.Seq, earlier *archive.Snapshot) archive.Snapshot {
	w.T.Helper()
	a, content := w.Up[0].Archive, &modeltest.Frozen{Memory: modeltest.Memory{Bytes: w.At(number)}}
	c := archive.SnapshotCopy{Snapshot: archive.Snapshot{Name: "s", Number: number, Time: time.Unix(0, w.Clock), Size: content.Size()}, Server: "a",
		Source: content, History: w.Up[0].History(), Afterwards: w.ChangesSince(record.Epoch{}, number), Earlier: earlier}
	if earlier != nil {
		c.SinceEarlier = w.ChangesSince(record.Epoch{}, earlier.Number)
	}
	if err := a.CopySnapshot(w.T.Context(), c); err != nil {
		w.T.Fatal(err)
	}
	b, err := a.Base(w.T.Context(), c.BaseName())
	if err != nil || !bytes.Equal(modeltest.Restored(w.T, restore.PlanBaseOnly(a, b, archive.TimedPos{}), nil), content.Bytes) {
		w.T.Fatalf("the snapshot at number %d has another content, or %v", number, err)
	}
	return c.Snapshot
}

func TestBaseOfASnapshotStoresOnlyWhatDiffers(t *testing.T) {
	m := &storetest.MeteredStore{MemoryStore: storetest.NewMemoryStore()}
	w := modeltest.NewWorld(t, 4, nil, m)
	w.Busy = 0
	w.Put(0, 2*archive.ChunkBytes)
	var numbers []record.Seq // two before the archive begins, and one after its first base
	for i := range 3 {
		numbers = append(numbers, w.Commit)
		w.Scatter(10, 2*archive.ChunkBytes)
		if i == 1 {
			w.NextBase(retention.Keep{})
			w.Scatter(10, 2*archive.ChunkBytes)
		}
	}
	w.Send(0, false)
	var earlier *archive.Snapshot
	for _, number := range numbers {
		before := m.Bytes()
		earlier = new(storeSnapshot(w, number, earlier))
		if grown := m.Bytes() - before; grown > 45*archive.BlockBytes {
			t.Errorf("the snapshot at number %d takes %d bytes", number, grown)
		}
	}
}

func TestAbandonedBaseIsNoParent(t *testing.T) {
	w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
	w.Up[0].ChangesSince = w.ChangesSince
	common := w.Commit
	w.Scatter(3, 1<<20)
	abandoned := w.NextBase(retention.Keep{})
	for w.Commit > common {
		w.GoBack()
	}
	w.Put(0, 1<<20)
	for w.Commit <= abandoned.At.Seq {
		w.Lead()
	}
	storeSnapshot(w, abandoned.At.Seq, nil) // before the archive has learned of the new history
	w.First = w.Commit                      // so that only the epochs tell
	w.NextBase(retention.Keep{})
	w.Newest()
}

func TestBaseBeforeAnAcceptedLossIsNoParent(t *testing.T) {
	w, _ := modeltest.FilledWorld(t, 5, 1<<20, false)
	w.Lead()
	loss := w.Commit
	w.Up[0].LastBreak = func() record.Seq { return loss }
	w.Image[0]++ // the server that was forced to lead had not finished its resync
	if b := w.NextBase(retention.Keep{}); !bytes.Equal(modeltest.Restored(t, restore.PlanBaseOnly(w.Up[0].Archive, b, archive.TimedPos{}), nil), w.Image) {
		t.Error("the base differs from the image")
	}
}

// Many bases in a row, among forks, gaps, resizes, lost objects, snapshots, pruning, and a standby that jumps from base
// to base.
func TestLongChainsOfBasesMatchTheVolume(t *testing.T) {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	const data = 2 << 20
	w, m := modeltest.FilledWorld(t, seed, data, seed%2 == 0)
	ctx, a, r := t.Context(), w.Up[0].Archive, w.Rand
	w.Writes(0)
	standby, has, most := &modeltest.Frozen{}, (*archive.Base)(nil), 0
	for round := range 70 {
		w.Scatter(2, data)
		w.Add(oneOf(r, record.NewZero, record.NewTrim)(r.Int64N(data/512)*512, (r.Int64N(16)+1)*512))
		w.Writes(0)
		w.Up[0].ChangesSince = oneOf(r, nil, w.ChangesSince)
		// The first rounds are calm, so that the layers reach their bound.
		switch event := r.IntN(10); {
		case round < archive.LayersMax+2:
		case event == 0:
			w.GoBack()
		case event == 1:
			w.First = w.Commit
		case event == 2:
			names := slices.DeleteFunc(slices.Sorted(maps.Keys(m.Objects)), func(name string) bool { return !strings.Contains(name, "/chunks/") })
			delete(m.Objects, oneOf(r, names...))
		case event == 3:
			storeSnapshot(w, w.Commit-record.Seq(r.IntN(20)), nil)
		case event == 4:
			w.Writes(3)
		}
		b := w.NextBase(retention.Keep{Age: 30 * time.Second})
		most = max(most, len(b.Layers))
		if round < archive.LayersMax-2 || round%2 == 0 {
			continue
		}
		p, err := restore.PlanNewest(ctx, a)
		if got := modeltest.Restored(t, p, err); !bytes.Equal(got, w.Image) || p.Base.BaseName != b.BaseName {
			t.Fatalf("round %d: the restore from %v differs, or the newest base is %v", round, p.Base.BaseName, b.BaseName)
		}
		number := record.Seq(0)
		if has != nil {
			if continues, _ := p.Continues(ctx, p.Manifest, has.Position()); continues {
				number = has.At.Seq
			}
		}
		if err := (&restore.Patcher{To: standby}).Patch(ctx, p, number, func(int64) {}); err != nil || !bytes.Equal(standby.Bytes[:b.Size], w.Image) {
			t.Fatalf("round %d: the standby differs after a patch from number %d, or %v", round, number, err)
		}
		has = b
	}
	if most != archive.LayersMax {
		t.Errorf("a base had at most %d layers, want %d", most, archive.LayersMax)
	}
}

// Every later version must read the archive in testdata/layers2.txt. Its second base adds a block and a hole to a base of version 1.
func TestBaseOfVersion2IsRead(t *testing.T) {
	const file = "testdata/layers2.txt"
	key := archive.Key(bytes.Repeat([]byte{2}, archive.KeyBytes))
	want := make([]byte, modeltest.ImageSize)
	copy(want, bytes.Repeat([]byte("old."), archive.BlockBytes))
	clear(want[archive.BlockBytes : 2*archive.BlockBytes])
	copy(want[archive.ChunkBytes:], bytes.Repeat([]byte("new."), 128))
	a := &archive.Archive{Store: storetest.LoadFixture(t, file), Key: key, Volume: modeltest.VolumeID}
	p, err := restore.PlanNewest(t.Context(), a)
	if got := modeltest.Restored(t, p, err); !bytes.Equal(got, want) || len(p.Base.Layers) != 2 {
		t.Errorf("the base has another content, or other layers: %+v", p.Base)
	}
	if c, err := restore.Verify(t.Context(), a, true, func(int, int) {}); err != nil || len(c.Damage) > 0 || c.Chunks != 8 {
		t.Errorf("verify: %+v, %v", c, err)
	}
}
