package volume

import (
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package lifecycle, which creates, renames and removes volumes. Does: describes a running volume to it.

// OldNameKept is how long a renamed volume's old name stays valid after a client that used it lost its connection,
// because the client may be reconnecting. A client that detaches cleanly does not come back.
const OldNameKept = 10 * time.Minute

// Life describes how far a volume's creation has progressed on this server.
type Life struct {
	Blank  bool // this server knows only the volume's options, and has none of its records or state
	Born   bool // the creation has committed
	Unborn bool // the first epoch is not committed, so no client can have used it
	Usable bool // clients can write
	// Members are the volume's servers, and Master is the one that leads it.
	Members []record.ServerID
	Master  record.ServerID
}

// Entry returns the catalog entry for the volume.
func (v *Volume) Entry() datadir.Entry {
	o := v.Options()
	o.FromSection = o.FromSection || o.UUID.IsZero()
	o.UUID = v.ID()
	if !o.UUID.IsZero() {
		return v.host.EntryOf(o)
	}
	o.UUID = NewID(v.host.Rand) // the volume was never created, so it has no id yet
	e := v.host.EntryOf(o)
	e.OwnImage = v.Image != nil && v.Image.Blank() && v.awaitsRecovery() == ""
	return e
}

// Life asks the loop how far the creation has progressed.
func (v *Volume) Life(ctx context.Context) (Life, error) {
	status, err := v.StatusSoon(ctx)
	return v.life(&status), err
}

func (v *Volume) life(status *replica.Status) Life {
	return Life{
		Blank:   status.Blank,
		Born:    !status.Blank && (v.witness || status.Committed > 0),
		Unborn:  status.Committed == 0 && status.Last <= 1, // there is at most the record of its first epoch
		Usable:  !status.Blank && status.Committed > 0 && (status.State == health.Healthy || status.State == health.Degraded),
		Members: status.Config.MemberIDs(), Master: status.Config.Master(),
	}
}

// Clients returns the identity of each connection, except those that only look at the client map.
func (v *Volume) Clients() (names []string) {
	for _, c := range v.clients.list() {
		if c.info.Addr != ownAddr || c.info.Identity != "" {
			names = append(names, c.info.Identity)
		}
	}
	return names
}

// Uses reports whether a client may still be using the volume under the given name, which may be an old one. Shortly
// after a restart it assumes so for old names, because disconnected clients are not persisted.
func (v *Volume) Uses(name string) bool {
	cs := &v.clients
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, c := range cs.conns {
		if c.info.Export == name {
			return true
		}
	}
	for key, at := range cs.cutOff {
		if key.export == name && time.Since(at) < OldNameKept {
			return true
		}
	}
	return slices.Contains(v.opt.Also, name) && time.Since(v.began) < OldNameKept
}

// HasWriterAt reports whether a client may be attached for writing at a server.
func (v *Volume) HasWriterAt(ctx context.Context, server record.ServerID) bool {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	list, err := askLoop(ctx, v, v.rep.Attached)
	return err != nil || slices.ContainsFunc(list, func(e writers.Entry) bool { return e.Server == server })
}

// SetSettings changes the settings in the volume's roster, and returns when the change is in force. It must be called
// on the master.
func (v *Volume) SetSettings(ctx context.Context, changes roster.Settings) error {
	ctx, cancel := context.WithTimeout(ctx, v.host.PeerTimeout)
	defer cancel()
	_, err := v.Command(ctx, func(id uint64) replica.Event { return replica.SetOptions{ID: id, Settings: changes} })
	return err
}

// MayLeave returns an error while the volume's members need a snapshot that only this server's former copy has.
func (v *Volume) MayLeave(ctx context.Context) error {
	if v.SnapshotStore == nil && v.fault.onlyImage() && !v.host.Disks.Locate(v.opt.Image).Lost {
		return v.snapshotTransfers.MayLeaveUnread(ctx)
	}
	return v.snapshotTransfers.MayLeave(ctx)
}
