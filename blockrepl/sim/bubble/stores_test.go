package bubble

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// Large volumes, and the oracles about what the servers store: where the copies lie, and what the snapshots take.

const (
	// bulkBytes is more than half of the reserve at which a server calls its disk full. A volume of bulkMiB has room for
	// it behind the part that its client verifies.
	bulkBytes, bulkMiB = 9 << 20, 10
	// A volume of thinMiB is larger than a server's last drive, which is just large enough for the reserve.
	thinMiB, smallDriveBytes = 320, 300 << 20
)

func init() {
	kinds["bulk"] = kind{wait: (*trial).writeBulk, needs: func(s *setup) bool { return s.mib >= bulkMiB }}
}

func (t *trial) shrinkLastDrive(m *machine) {
	if t.mib >= thinMiB {
		m.drives.Mount(mountOf(m.drives.names[t.drives-1]), diskstest.NewDrive(smallDriveBytes).Crashable())
	}
}

// writeBulk has a volume's client send one very large write. Too little space on one server must not stop it.
func (t *trial) writeBulk(s *scene) { t.writeNoise(s, 1<<20, bulkBytes) }

// writeNoise has a volume's client write n bytes that cannot be compressed.
func (t *trial) writeNoise(s *scene, off, n int64) {
	if s.v == nil {
		return
	}
	resume, ok := t.park(s.v)
	if !ok {
		return
	}
	defer t.with(resume)
	var e *export
	if !t.eventually(4*peerTimeout, func() bool { e = s.v.user.connect(); return e != nil }) {
		return
	}
	defer e.leave()
	r := &nbdclient.Request{Cmd: nbdclient.Write, Off: off, Len: n, Data: make([]byte, n)}
	_, _ = rand.NewChaCha8([32]byte{byte(s.n), byte(s.n >> 8)}).Read(r.Data) // it never fails
	err := e.do(r, progressMax)
	t.tracef("%s writes %d bytes: %v", s.v.user.host.name, n, err)
	if active := locked(t, func() []*strike { return slices.Clone(t.active) }); err != nil && s.v.majority && t.since == 1 && len(active) == 1 && active[0].kind == "shrink" {
		t.errorf("one server stops a volume with a majority: shrink at %s stops a large write: %v", active[0].m.name, err)
	}
}

// auditStores follows each calm.
func (t *trial) auditStores() {
	if t.drives > 0 {
		t.insist(t.auditLogs)
	}
	if t.certs {
		t.insist(t.auditTrust)
	}
	if t.projects != nil {
		t.insist(t.auditProjects)
	}
	if t.bucket != nil {
		t.insist(t.auditArchiveSetting)
	}
	t.insist(func(status *client.ClusterStatus) string {
		for _, listed := range status.ClusterVolumes {
			list, err := t.snapshotsOf(&listed)
			if err != nil {
				return fmt.Sprintf("%s lists no snapshots: %v", listed.Name, err)
			}
			t.checkSchedule(&listed, list)
			if open := t.misplaced(&listed) + t.wasted(&listed, list); open != "" {
				return open
			}
		}
		return ""
	})
}

// misplaced names a server that runs a blank copy without being a member. Only healing may put a copy on a drive that is
// smaller than the volume.
func (t *trial) misplaced(listed *client.ClusterVolume) string {
	v := locked(t, func() *ledger { return t.ledgerOf(listed.UUID) })
	if v == nil {
		return ""
	}
	for _, m := range t.awake() {
		if own := m.process().srv.VolumeByID(v.volumeID()); own != nil && new(own.State()).Roster.IsZero() && !slices.ContainsFunc(listed.Roster, func(o client.MemberStatus) bool { return o.Server == m.name }) {
			return fmt.Sprintf("%s runs a blank copy of %s, and is no member of it", m.name, listed.Name)
		}
		if _, disk := t.imageOf(m, v); t.mib >= thinMiB && disk != "" && disk == m.drives.names[t.drives-1] && !exSmallDrive.when(t.stormy) {
			t.errorf("%s has put %s on the drive %s, which is smaller than the volume", m.name, listed.Name, disk)
		}
	}
	return ""
}

// wasted objects if the snapshots of a volume take much more than all that has been written, each.
func (t *trial) wasted(listed *client.ClusterVolume, list client.VolumeSnapshots) string {
	var used int64
	for _, b := range list.Snapshots {
		used += b.UsedBytes
	}
	if most := int64(len(list.Snapshots)) * bulkBytes * 3 / 2; t.mib == bulkMiB && len(list.History) == 0 && used > most {
		return fmt.Sprintf("the %d snapshots of %s take %d bytes, so removed ones have kept their space", len(list.Snapshots), listed.Name, used)
	}
	return ""
}

// checkSchedule fails if a wrong clock has displaced the first of two hourly snapshots. A plan lasts less than two
// hours, but after several starts with a wrong clock a server cannot tell which was right.
func (t *trial) checkSchedule(listed *client.ClusterVolume, list client.VolumeSnapshots) {
	first, known := t.oldest[listed.UUID]
	i := slices.IndexFunc(list.Snapshots, func(b client.Snapshot) bool { return strings.HasPrefix(b.Name, "hourly.") })
	switch {
	case !known && i >= 0 && t.skews.Load() == 0:
		t.oldest[listed.UUID] = list.Snapshots[i].Name
	case known && (i < 0 || list.Snapshots[i].Name != first) && !exScheduleAfterSkews.when(t.skews.Load() > 2):
		t.errorf("the scheduled snapshot %s@%s has expired early: %+v", listed.Name, first, list.Snapshots)
	}
}
