package disks_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// startWith starts the server with these disks, and waits past a sweep.
func (h *host) startWith(list ...disks.Config) {
	change := h.Change
	h.Change = func(o *server.Options) {
		change(o)
		o.Disks = list
	}
	h.Start(0)
	time.Sleep(time.Minute)
}

func (h *host) snapshotAndWrite() {
	h.PutDay("v", "monday", "m")
	h.write(0, "v", "second")
}

// recoversWhole checks that a recovery brings back what snapshotAndWrite has stored.
func (h *host) recoversWhole() {
	h.T.Helper()
	// After a crash, the checksums may not yet cover the blocks that the snapshot shares with the image.
	h.Must(h.Operator(0).Recover(h.T.Context(), client.RecoverRequest{Volume: "v", AcceptLoss: true}))
	h.serves()
	h.reads(0, "v", "second")
	h.Must(h.Operator(0).Rollback(h.T.Context(), "v", client.RollbackRequest{To: "m"}))
	h.reads(0, "v", "first")
}

func (h *host) hasLog(disk string, id record.VolumeID) bool {
	has, err := h.Servers[0].Host().Stores.OnDisk(disk).Journal.Has(id)
	h.Must(nil, err)
	return has
}

// reinstallWithOnlyTheLog puts the log on a disk of its own, as a thin pool does, and reinstalls the server with only that disk.
func (h *host) reinstallWithOnlyTheLog() (both []disks.Config, id record.VolumeID) {
	both = []disks.Config{{Name: "d0", Path: h.disk}, {Name: "logs", Path: h.T.TempDir()}}
	h.snapshotAndWrite()
	h.Must(nil, h.Servers[0].UseDisks(both))
	st, err := h.Servers[0].Host().Stores.For("logs")
	h.Must(nil, err)
	v := h.Servers[0].Volume("v")
	h.Must(nil, v.MoveStore(h.T.Context(), st))
	h.Kill(0)
	h.Must(nil, os.RemoveAll(h.data))
	h.startWith(both[1])
	return both, v.ID()
}

func TestLogWaitsForTheDiskOfItsImage(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		both, id := h.reinstallWithOnlyTheLog()
		h.Must(nil, h.Servers[0].UseDisks(both))
		h.await("the image is found", func() bool { return len(h.set().Found()) == 1 })
		h.recoversWhole()
		h.await("the old log is deleted", func() bool { return !h.hasLog("logs", id) })
	})
}

func TestLogWithTheOnlyWritesStaysUntilItIsDiscarded(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		_, id := h.reinstallWithOnlyTheLog()
		set := h.Servers[0].Host().Stores
		set.SweepAhead(2 * stores.UnexplainedKept)
		name := h.wantFoundLog("logs").Next.Steps[0].Arguments[0]
		if _, err := h.Operator(0).DiscardImage(t.Context(), client.DiscardRequest{Path: name}); err == nil || !strings.Contains(err.Error(), "--accept-loss") {
			t.Errorf("got %v, want a refusal", err)
		}
		for _, dry := range []bool{true, false} {
			h.Must(h.Operator(0).DiscardImage(t.Context(), client.DiscardRequest{Path: name, AcceptLoss: true, DryRun: dry}))
			if has, listed := h.hasLog("logs", id), len(set.OnDisk("logs").Unexplained()) > 0; has != dry || listed != dry {
				t.Errorf("dry run %v: the log exists: %v, and is reported: %v", dry, has, listed)
			}
		}
	})
}

// restoreFromBeforeTheUpgrade gives a host without disks a volume as release 0.5.0 leaves it on a disk. It lets the log move,
// calls snapshotAndWrite, and starts on the data directory from before the upgrade.
func (h *host) restoreFromBeforeTheUpgrade() disks.Config {
	ctx, disk := h.T.Context(), disks.Config{Name: "d0", Path: h.T.TempDir()}
	identity, backup := filepath.Join(h.data, "identity"), filepath.Join(h.T.TempDir(), "backup")
	released, err := os.ReadFile(identity)
	h.Must(nil, err)
	h.Must(h.Operator(0).Remove(ctx, "v", client.RemoveRequest{}))
	h.Stop(0, true)
	h.startWith(disk)
	h.Must(h.Servers[0].CreateVolume(ctx, volume.Options{Name: "v", Size: 1 << 20}, true))
	h.write(0, "v", "first")
	h.Must(nil, h.Servers[0].Volume("v").MoveStore(ctx, h.Servers[0].Host().Stores.Data))
	h.Stop(0, true)
	h.Must(nil, errors.Join(os.WriteFile(identity, released, 0o600), os.CopyFS(backup, os.DirFS(h.data))))

	h.startWith(disk)
	h.await("the log is on the disk", func() bool { return !h.Servers[0].Volume("v").Store().IsData() })
	h.snapshotAndWrite()
	h.Stop(0, true)
	h.Must(nil, errors.Join(os.RemoveAll(h.data), os.Rename(backup, h.data)))
	h.startWith(disk)
	return disk
}

func TestLogOutlivesADataDirectoryFromBeforeTheUpgrade(t *testing.T) {
	onHost(t, false, func(t *testing.T, h *host) {
		disk := h.restoreFromBeforeTheUpgrade()
		if err := h.Servers[0].Volume("v").MoveStore(t.Context(), h.Servers[0].Host().Stores.OnDisk("d0")); err == nil {
			t.Error("a second upgrade has replaced the newer log")
		}
		h.Stop(0, true)
		h.Must(nil, os.RemoveAll(h.data))
		h.startWith(disk)
		h.recoversWhole()
	})
}

func TestDataDirectoryFromBeforeTheUpgradeIsDistrustedOnce(t *testing.T) {
	onHost(t, false, func(t *testing.T, h *host) {
		h.restoreFromBeforeTheUpgrade()
		h.needsTheOperator("older than the copy's log on disk d0")
		h.Stop(0, true)
		h.Start(0)
		h.serves()
	})
}

func TestInitRefusesToDiscardASurvivingLog(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		disk := disks.Config{Name: "d0", Path: h.disk}
		h.snapshotAndWrite()
		h.Kill(0)
		h.Must(nil, os.RemoveAll(filepath.Join(h.data, "journal")))
		h.startWith(disk)
		for _, dry := range []bool{true, false} {
			_, err := h.Operator(0).Init(t.Context(), "v", client.InitRequest{Content: client.InitKeep, DryRun: dry})
			if err == nil || !strings.Contains(err.Error(), "delete the link "+h.handle) {
				t.Fatalf("got %v, want a refusal with the way out", err)
			}
		}
		h.Stop(0, true)
		h.Must(nil, os.Remove(h.handle))
		h.startWith(disk)
		if next := h.status(0, "v").Next; !strings.Contains(next, "volume recover v") || strings.Contains(next, "volume init") {
			t.Errorf("the advice is %q, want a recovery and no init", next)
		}
		for _, content := range []string{client.InitKeep, client.InitZero} {
			_, err := h.Operator(0).Init(t.Context(), "v", client.InitRequest{Content: content})
			if err == nil || !strings.Contains(err.Error(), "volume recover v") {
				t.Fatalf("got %v, want a refusal beside the found image", err)
			}
		}
		if r, err := h.Operator(0).Promote(t.Context(), "v", client.PromoteRequest{AcceptLoss: true}); err == nil && r.Allowed {
			t.Fatal("the blank copy is promoted")
		}
		h.recoversWhole()
	})
}

func TestDistrustedCopyIsNotPromotedBesideAFoundImage(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		h.write(0, "v", "second")
		h.Stop(0, true)
		found, err := os.Readlink(h.handle)
		h.Must(nil, errors.Join(err, os.Remove(h.handle), os.WriteFile(h.handle, make([]byte, 1<<20), 0o600)))
		h.startWith(disks.Config{Name: "d0", Path: h.disk})
		_, err = h.Operator(0).Promote(t.Context(), "v", client.PromoteRequest{AcceptLoss: true})
		if err == nil || !strings.Contains(err.Error(), "volume recover v --from "+found+" --accept-loss") {
			t.Fatalf("got %v, want a refusal that names the found image", err)
		}
		h.Must(h.Operator(0).Recover(t.Context(), client.RecoverRequest{Volume: "v", From: found, AcceptLoss: true}))
		h.serves()
		h.reads(0, "v", "second")
	})
}

func TestOnlyImageOutlastsAPromotionInItsAbsence(t *testing.T) {
	overruleAbsentImage(t, func(h *host, disk disks.Config) {
		h.startWith(disk)
		h.Must(h.Operator(0).Promote(h.T.Context(), "v", client.PromoteRequest{AcceptLoss: true}))
	})
}

func TestOnlyImageOutlastsAnInitInItsAbsence(t *testing.T) {
	overruleAbsentImage(t, func(h *host, disk disks.Config) {
		h.Must(nil, os.RemoveAll(filepath.Join(h.data, "journal")))
		h.Must(nil, os.WriteFile(h.handle, slices.Repeat([]byte{1}, 1<<20), 0o600))
		h.startWith(disk)
		h.Must(h.Operator(0).Init(h.T.Context(), "v", client.InitRequest{Content: client.InitZero}))
	})
}

func TestVolumeOfAnImageIsNotCreatedAgainInItsAbsence(t *testing.T) {
	for _, lost := range [][]string{{"journal"}, {"journal", "marks"}} {
		overruleAbsentImage(t, func(h *host, disk disks.Config) {
			for _, name := range lost {
				h.Must(nil, os.RemoveAll(filepath.Join(h.data, name)))
			}
			h.startWith(disk)
			st := h.status(0, "v")
			if st.State != client.StateDiverged || !strings.Contains(st.Reason, "volume recover") || !strings.Contains(st.Next, "volume init") {
				h.T.Fatalf("without %v the volume is %s: %s; next: %s", lost, st.State, st.Reason, st.Next)
			}
			h.Must(h.Operator(0).Init(h.T.Context(), "v", client.InitRequest{Content: client.InitZero}))
		})
	}
}

// overruleAbsentImage calls overrule on a stopped server whose image is away. It checks that the image is kept when it returns.
func overruleAbsentImage(t *testing.T, overrule func(*host, disks.Config)) {
	onHost(t, true, func(t *testing.T, h *host) {
		disk, dir, away := disks.Config{Name: "d0", Path: h.disk}, filepath.Dir(h.image), t.TempDir()
		move := func(from, to string) {
			files, _ := filepath.Glob(filepath.Join(from, filepath.Base(h.image)+"*")) // with the description
			for _, file := range files {
				h.Must(nil, os.Rename(file, filepath.Join(to, filepath.Base(file))))
			}
		}
		h.Stop(0, true)
		move(dir, away)
		h.Must(nil, errors.Join(os.Remove(h.handle), os.WriteFile(h.handle, make([]byte, 1<<20), 0o600)))
		overrule(h, disk)
		h.serves()
		h.Stop(0, true)
		move(away, dir)
		h.startWith(disk)
		h.serves()
		if found := h.Servers[0].Storage().Found(); len(found) != 1 || found[0].Fate != client.FateOverruled {
			t.Fatalf("the found images are %+v, want one that is kept as overruled", found)
		}
	})
}

// An init of release 0.5.0 in the image's absence leaves the same state: a healthy volume without a fork, beside a found image.
func TestFoundImageOfAnOnlyCopyStaysBesideAHealthyVolume(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		h.Stop(0, true)
		twin := filepath.Join(filepath.Dir(h.image), "twin.img")
		for _, suffix := range []string{"", ".json"} {
			data, err := os.ReadFile(h.image + suffix)
			h.Must(nil, errors.Join(err, os.WriteFile(twin+suffix, data, 0o600)))
		}
		h.startWith(disks.Config{Name: "d0", Path: h.disk})
		h.serves()
		if found := h.set().Found(); len(found) != 1 {
			t.Fatalf("the found images are %+v, want %s", found, twin)
		}
	})
}

func TestOnlyCopyKeepsItsSnapshotAfterLosingItsLink(t *testing.T) {
	for _, touched := range []bool{false, true} {
		onHost(t, true, func(t *testing.T, h *host) {
			h.snapshotAndWrite()
			h.Stop(0, true)
			h.Must(nil, os.Remove(h.handle))
			if touched {
				h.Must(nil, os.WriteFile(h.handle, nil, 0o600))
			}
			h.startWith(disks.Config{Name: "d0", Path: h.disk})
			h.serves()
			h.reads(0, "v", "second")
			h.Must(h.Operator(0).Rollback(t.Context(), "v", client.RollbackRequest{To: "m"}))
			h.reads(0, "v", "first")
		})
	}
}

func (h *host) moveLog(disk string) {
	st, err := h.Servers[0].Host().Stores.For(disk)
	h.Must(nil, err)
	h.Must(nil, h.Servers[0].Volume("v").MoveStore(h.T.Context(), st))
}

// backUp stops the server, and copies its data directory. restore stops it too, and puts that copy back.
func (h *host) backUp() (restore func()) {
	backup := filepath.Join(h.T.TempDir(), "backup")
	h.Stop(0, true)
	h.Must(nil, os.CopyFS(backup, os.DirFS(h.data)))
	return func() {
		h.Stop(0, true)
		h.Must(nil, errors.Join(os.RemoveAll(h.data), os.Rename(backup, h.data)))
	}
}

func (h *host) wantFoundLog(disk string) client.Finding {
	h.T.Helper()
	st, err := h.Operator(0).ClusterStatus(h.T.Context(), "")
	h.Must(nil, err)
	list := st.Servers[0].Findings
	i := slices.IndexFunc(list, func(f client.Finding) bool { return f.Kind == finding.FoundLog && f.Disk == disk })
	if i < 0 {
		h.T.Fatalf("the findings are %+v, want a found log on %s", list, disk)
	}
	return list[i]
}

func TestLogOutlivesADataDirectoryFromBeforeItsMove(t *testing.T) {
	for _, from := range []string{"logs", disks.Data} {
		onHost(t, true, func(t *testing.T, h *host) {
			both := []disks.Config{{Name: "d0", Path: h.disk}, {Name: "logs", Path: t.TempDir()}}
			h.Must(nil, h.Servers[0].UseDisks(both))
			h.moveLog(from)
			restore := h.backUp()
			h.startWith(both...)
			h.await("the log is beside the image", func() bool { return h.Servers[0].Volume("v").Store().Disk == "d0" })
			h.snapshotAndWrite()
			restore()
			h.startWith(both...)
			h.wantFoundLog("d0")
			if st := h.status(0, "v"); st.State != client.StateDiverged {
				t.Errorf("with the old log on %s the volume is %s: %s", from, st.State, st.Reason)
			}
			h.Stop(0, true)
			h.Must(nil, os.RemoveAll(h.data))
			h.startWith(both...)
			h.recoversWhole()
		})
	}
}

func TestLogOfAVolumeNewerThanTheDataDirectoryWaitsForItsImage(t *testing.T) {
	onHost(t, false, func(t *testing.T, h *host) {
		both := []disks.Config{{Name: "d0", Path: t.TempDir()}, {Name: "logs", Path: t.TempDir()}}
		h.Must(h.Operator(0).Remove(t.Context(), "v", client.RemoveRequest{}))
		restore := h.backUp()
		h.startWith(both[0])
		h.Must(h.Servers[0].CreateVolume(t.Context(), volume.Options{Name: "v", Size: 1 << 20}, true))
		h.write(0, "v", "first")
		time.Sleep(10 * time.Second) // until the image is described
		h.snapshotAndWrite()
		h.Must(nil, h.Servers[0].UseDisks(both))
		h.moveLog("logs")
		restore()
		h.startWith(both[1])
		h.wantFoundLog("logs")
		h.Stop(0, true)
		h.Must(nil, os.RemoveAll(h.data))
		h.startWith(both...)
		h.recoversWhole()
	})
}
