package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/zeebo/xxh3"
)

// Comes from: the journal, as the last run or a bad disk left it. Does: salvages damaged logs and finds the
// volumes' names. Goes to: startup, and the read-only journal commands on a stopped server.

// Salvage repairs logs whose end or state is damaged. The affected volumes have lost data and are distrusted,
// but do not keep the others from starting.
func Salvage(j *journal.Journal, wall func() time.Time, logr *slog.Logger) error {
	ids, err := j.Volumes()
	if err != nil && !errors.Is(err, journal.ErrIncomplete) { // FindLogs reports ErrIncomplete
		return fmt.Errorf("list volumes of the journal: %w", err)
	}
	for _, id := range ids {
		l, err := j.Log(id)
		var damage *journal.CorruptError
		if !errors.As(err, &damage) {
			continue // FindLogs reports all other errors
		}
		if _, isSnapshotLog, err := l.Meta(snapshot.MetaKey); isSnapshotLog && err == nil {
			logr.Warn("old contents (the overwritten blocks that snapshots keep) of a volume are damaged in the journal: its snapshots are gone from this server", "log", id.String(), "err", damage)
			if err := j.DropVolume(id); err != nil {
				return fmt.Errorf("drop damaged old contents: %w", err)
			}
			continue
		}
		h, _, err := LoadHard(l)
		if err != nil {
			continue // the loss cannot be stored; FindLogs reports the damage
		}
		part := "end"
		if damage.Seq == 0 {
			part = "state"
		}
		h.DistrustReason = fmt.Sprintf("the journal's %s is damaged: %v", part, damage)
		last, err := l.Salvage(journal.Cut{
			Quarantine: QuarantineID(wall(), damage.Seq), Reason: "damaged " + part + " of the journal", Time: wall().UnixNano(),
		}, MetaOps(&saved.Store{Hard: &h}))
		if errors.As(err, &damage) {
			continue // FindLogs reports the damage
		}
		if err != nil {
			return fmt.Errorf("volume %q: %w", h.State.Name, err)
		}
		logr.Error("journal of a volume is damaged and its inconsistent records were set aside; this server must be resynced",
			"volume", h.State.Name, "seq", last.Seq, "err", damage)
	}
	return nil
}

// NamedLog is a volume's log with its name.
type NamedLog struct {
	Name string // the volume's name, or its uuid if the name is damaged
	Log  *journal.Log
	Err  error // if set, the log is damaged and only Meta and quarantines are readable
}

// NamedLogs returns the logs of all volumes, including damaged ones, sorted by name. An error means that the
// volumes cannot be listed; with journal.ErrIncomplete the result is valid but may be partial.
func NamedLogs(j *journal.Journal) ([]NamedLog, error) {
	ids, listErr := j.Volumes()
	if listErr != nil {
		listErr = fmt.Errorf("list volumes of the journal: %w", listErr)
	}
	if listErr != nil && !errors.Is(listErr, journal.ErrIncomplete) {
		return nil, listErr
	}
	var logs []NamedLog
	for _, id := range ids {
		l, err := j.Log(id)
		if _, ok := errors.AsType[*journal.CorruptError](err); err != nil && !ok {
			return nil, fmt.Errorf("open journal of volume %s: %w", id, err)
		}
		h, _, metaErr := LoadHard(l)
		n := NamedLog{Name: h.State.Name, Log: l, Err: errors.Join(err, metaErr)}
		if n.Name == "" {
			if n.Err == nil {
				continue // the log holds only an epoch promise for a volume that was never created
			}
			n.Name = id.String()
		}
		logs = append(logs, n)
	}
	slices.SortFunc(logs, func(a, b NamedLog) int { return cmp.Compare(a.Name, b.Name) })
	return logs, listErr
}

// RemoveVolume deletes a volume from a stopped server's journal, which frees its name. It first deletes the state that
// was stored under the name before the volume had a uuid (see NameID). It deletes the volume's own log last, because
// the volume is found through that log.
func RemoveVolume(j *journal.Journal, name string, uuid record.VolumeID) error {
	if err := j.DropVolume(NameID(name)); err != nil {
		return err
	}
	return DropRecords(j, uuid)
}

// DropRecords deletes a volume's logs from the journal: first those of its snapshot store, then the one with its
// records.
func DropRecords(j *journal.Journal, uuid record.VolumeID) error {
	for _, id := range []record.VolumeID{SnapshotLogID(uuid), FetchedID(uuid)} {
		if err := j.DropVolume(id); err != nil {
			return err
		}
	}
	return j.DropVolume(uuid)
}

// FoundLogs indexes a journal's logs by volume name. It covers the volumes that [[volume]] sections of the
// configuration have created.
type FoundLogs struct {
	Whole    map[string]*journal.Log
	Damaged  map[string]error
	nameless []error // the errors of logs that are too damaged to tell their volume's name
}

// FindLogs indexes the logs at startup. Damage affects only its own volume. It skips volumes in the catalog,
// which are found by uuid.
func FindLogs(j *journal.Journal, volumes []Volume, inCatalog func(record.VolumeID) bool, logr *slog.Logger) (*FoundLogs, error) {
	f := &FoundLogs{Whole: map[string]*journal.Log{}, Damaged: map[string]error{}}
	list, err := NamedLogs(j)
	if errors.Is(err, journal.ErrIncomplete) {
		logr.Error("the journal's list of volumes is damaged; the volumes that have records were found through their records", "err", err)
		f.nameless = append(f.nameless, err)
	} else if err != nil {
		return nil, err
	}
	promises := map[record.VolumeID]bool{} // the logs with a NameID, which the volumes open themselves
	for _, v := range volumes {
		promises[NameID(v.Name)] = true
	}
	for _, n := range list {
		id := n.Log.Volume()
		if inCatalog(id) {
			continue
		}
		switch other := f.Whole[n.Name]; {
		case n.Err == nil && other != nil:
			return nil, fmt.Errorf("the journal has two volumes called %q: %s and %s", n.Name, other.Volume(), id)
		case n.Err == nil:
			f.Whole[n.Name] = n.Log
		case n.Name != id.String():
			f.Damaged[n.Name] = n.Err
		case !promises[id]:
			f.nameless = append(f.nameless, fmt.Errorf("volume %s: %w", id, n.Err))
			logr.Error("journal of a volume is damaged, including the volume's name", "uuid", id.String(), "err", n.Err)
		}
	}
	return f, nil
}

// Of returns the log of the named volume, or nil if it has none. If any log's name is unreadable, it returns an error
// instead of nil, because that log may be this volume's, and the volume must not be mistaken for a new one.
func (f *FoundLogs) Of(name string) (*journal.Log, error) {
	if err := f.Damaged[name]; err != nil {
		return nil, err
	}
	log := f.Whole[name]
	if log == nil && len(f.nameless) > 0 {
		return nil, fmt.Errorf("this may be the volume whose name is damaged: %w", errors.Join(f.nameless...))
	}
	return log, nil
}

// NameID returns the journal id under which a volume's state is stored before the volume has a uuid. That state is the
// epoch promised to the server that creates the volume.
func NameID(name string) record.VolumeID {
	h := xxh3.HashString128("blockrepl volume " + name)
	return record.VolumeID(h.Bytes())
}

// SnapshotLogID returns the journal id of a volume's snapshot log, in which package snapshot keeps the old contents of
// overwritten blocks.
func SnapshotLogID(uuid record.VolumeID) record.VolumeID {
	h := xxh3.HashString128("blockrepl past " + uuid.String())
	return record.VolumeID(h.Bytes())
}

// FetchedID returns the journal id of the log with a volume's snapshot blocks that were fetched from other servers.
func FetchedID(uuid record.VolumeID) record.VolumeID {
	h := xxh3.HashString128("blockrepl fetched past " + uuid.String())
	return record.VolumeID(h.Bytes())
}

// QuarantineID returns the name for a quarantine (records that are set aside), made of the time and a record number.
func QuarantineID(now time.Time, last record.Seq) string {
	return fmt.Sprintf("%s-%d", now.UTC().Format("20060102T150405.000"), last)
}
