package stores

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: `volume recover`, which makes a new volume (the heir) from a found image. Does: copies the records that the
// image may lack, and its old contents, into logs of the heir. Goes to: the heir's opening. Its first epoch begins after
// those records, and applies them like any others.
//
// The logs are copied because each record names its volume. The originals stay until the heir has described the image, so
// the command can be repeated.

// inheritBytes bounds the records of one batch.
const inheritBytes = 4 << 20

// ErrNoLog means that a found image has no usable log.
var ErrNoLog = errors.New("the image has no log")

// FoundLog is the log that belongs to a found image.
type FoundLog struct {
	Copy
	Start saved.Start
	Image datadir.Image // what the image must look like
}

// LogOf returns the log of a found image, or ErrNoLog.
func (s *Set) LogOf(f *disks.Found) (*FoundLog, error) {
	if f.Undescribed != nil || f.Standing == client.StandingPartial {
		return nil, ErrNoLog
	}
	// The heir of an earlier recovery comes first, because it may have changed the image.
	c, err := s.findLog(f, f.RecoveredAs)
	if errors.Is(err, ErrNoLog) {
		c, err = s.findLog(f, f.Volume)
	}
	if err == nil {
		c, err = s.lastUsed(c)
	}
	if err != nil {
		return nil, err
	}
	l := &FoundLog{Copy: c}
	if l.Start, l.Image, err = datadir.LoadSaved(c.Log); err != nil {
		return nil, err
	}
	if h := &l.Start.Hard; h.Resync != nil || h.DistrustReason != "" && !h.State.IsZero() || h.Checkpoint > l.Start.Last.Seq || h.Checkpoint+1 < l.Start.First {
		return nil, fmt.Errorf("%w that can be trusted", ErrNoLog)
	}
	return l, nil
}

// findLog returns the log with that id which the data directory of the found image has written. It looks beyond the store
// of the image's disk, because a move may have been interrupted, unless such a log could be that of another image.
func (s *Set) findLog(f *disks.Found, id record.VolumeID) (Copy, error) {
	own, onDisk := s.disks.Load().StoreDisk(f.Disk)
	if onDisk && own.Err() != nil {
		return Copy{}, own.Err()
	}
	hasRival := slices.ContainsFunc(s.disks.Load().Found(), func(o disks.Found) bool {
		return o.Path != f.Path && o.Volume == id && o.Standing != client.StandingPartial
	})
	var best Copy
	for _, st := range s.All()[1:] {
		if id.IsZero() || hasRival && st.ID != own.ID {
			continue
		}
		log, owner, err := st.ownedLog(id)
		if err != nil {
			return Copy{}, err
		}
		if log != nil && owner == cmp.Or(f.Incarnation, owner) && (best.Log == nil || best.Log.Last().Seq < log.Last().Seq) {
			best = Copy{Store: st, Log: log}
		}
	}
	if best.Log == nil {
		return best, ErrNoLog
	}
	return best, nil
}

// ownedLog returns a volume's log and its owner, or nil if the store has no complete log of the volume.
func (st *Store) ownedLog(id record.VolumeID) (_ *journal.Log, owner record.Incarnation, err error) {
	if has, err := st.Journal.Has(id); !has {
		return nil, owner, err
	}
	log, err := st.Journal.Log(id)
	if err == nil {
		owner, err = datadir.LoadOwner(log)
	}
	if err != nil || owner.IsZero() {
		return nil, owner, err
	}
	return log, owner, nil
}

// Inherit gives heir the records of from that its image may lack, and optionally its snapshots. The caller keeps the
// heir's logs from the sweep until the image's description names the heir.
func (s *Set) Inherit(ctx context.Context, from *FoundLog, heir record.VolumeID, withSnapshots bool) (err error) {
	st := from.Store
	if err := s.o.Data.AllowStores(); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = st.dropLogs(heir) // otherwise the sweep deletes them
		}
	}()
	for i, old := range snapshotLogs(from.Log.Volume()) {
		if !withSnapshots {
			break
		}
		if err := inheritOldContents(ctx, st.Snapshots, old, snapshotLogs(heir)[i]); err != nil {
			return fmt.Errorf("copy the snapshots: %w", err)
		}
	}
	log, err := st.Journal.Log(heir)
	if err == nil {
		err = renameRecords(ctx, from.Log, log, from.Start.Hard.Checkpoint, false)
	}
	if err != nil {
		return fmt.Errorf("copy the last writes: %w", err)
	}
	return write(log, journal.Batch{Meta: append(datadir.StateOps(heirState(&from.Start, s.o.Data.Identity.Server)), s.ownerOp())})
}

// heirState returns the state of a volume that has yet to be created on the server self, and continues the log of old. It
// has none of the old volume's members or clients.
func heirState(old *saved.Start, self record.ServerID) *saved.Start {
	clients := old.ClientMap.Clone()
	for _, rec := range old.Marks {
		change, _ := writers.ChangeOf(rec)
		clients.Apply(&change, old.Hard.State.Shared)
	}
	return &saved.Start{
		Hard: saved.Hard{
			Promised:   record.Epoch{Counter: old.Hard.Promised.Counter, Server: self}, // so that the epochs of the records ascend
			Checkpoint: old.Hard.Checkpoint, Image: old.Hard.Image,
			DistrustReason: "the volume is being recovered", // so that only the recovery creates it
		},
		ClientMap: writers.ClientMap{AsOf: old.Last.Seq, Size: cmp.Or(clients.Size, old.Hard.State.Size), Rollback: clients.Rollback},
	}
}

// inheritOldContents copies a log of package snapshot, if it exists, with its metadata.
func inheritOldContents(ctx context.Context, j *journal.Journal, old, heir record.VolumeID) error {
	if has, err := j.Has(old); !has {
		return err
	}
	from, err := j.Log(old)
	if err != nil {
		return err
	}
	to, err := j.Log(heir)
	if err != nil {
		return err
	}
	if err := renameRecords(ctx, from, to, from.Begin().Seq, true); err != nil {
		return err
	}
	meta, err := from.MetaAll()
	if err != nil {
		return err
	}
	var b journal.Batch
	for _, key := range slices.Sorted(maps.Keys(meta)) {
		b.Meta = append(b.Meta, journal.MetaOp{Key: key, Value: meta[key]})
	}
	return write(to, b)
}

// renameRecords replaces the records of to by those of from above the number after. They keep their numbers.
func renameRecords(ctx context.Context, from, to *journal.Log, after record.Seq, pack bool) error {
	last := record.Pos{Seq: after}
	if err := write(to, journal.Batch{Reset: &last}); err != nil {
		return err
	}
	for end := from.Last().Seq; last.Seq < end; {
		b := journal.Batch{Pack: pack, Urgent: !pack} // the last writes may use the reserve
		_, err := from.Read(last.Seq+1, end, inheritBytes, func(old *record.Record) error {
			rec := &record.Record{Header: old.Header, Raw: bytes.Clone(old.Raw)}
			rec.Volume, rec.Seq = to.Volume(), 0
			rec.Seal(old.Epoch, last, old.Time)
			b.Records, last = append(b.Records, rec), rec.Pos()
			return ctx.Err()
		})
		if err != nil {
			return err
		}
		p, err := to.Write(b)
		if err == nil {
			err = p.Wait()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Inherited returns the log that Inherit has made for the heir of a found image, or ErrNoLog.
func (s *Set) Inherited(f *disks.Found) (Copy, error) {
	c, err := s.findLog(f, f.RecoveredAs)
	if err != nil {
		return c, err
	}
	if c.Anchor, err = s.newAnchor(c.Store, c.Log); err == nil && !c.Anchor.state.Hard.State.IsZero() {
		err = ErrNoLog // the heir has been created already, and this server has forgotten it
	}
	return c, err
}
