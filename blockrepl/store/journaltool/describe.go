package journaltool

import (
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// errFound stops the reading of a quarantine.
var errFound = errors.New("found")

// RecordOf converts a record into its JSON form. If data is set, the result includes the record's payload.
func RecordOf(rec *record.Record, data bool) (client.JournalRecord, error) {
	j := client.JournalRecord{
		Seq: uint64(rec.Seq), Epoch: rec.Epoch.String(), Kind: rec.Kind.String(), Offset: rec.Offset, Length: rec.Length,
		Codec: rec.Codec.String(), StoredBytes: rec.Stored, Time: time.Unix(0, rec.Time).UTC(), Origin: rec.Origin.String(),
		Attachment: rec.Attachment, Operation: rec.Operation,
		PayloadSum: fmt.Sprintf("%08x", rec.PayloadSum), Prev: hex(rec.Prev), Sum: hex(rec.Sum),
	}
	if !data {
		return j, nil
	}
	var err error
	j.Data, err = rec.AppendPayload(nil)
	return j, err
}

// infoOf describes the journal of a stopped server's volume. For a damaged journal it reports only the quarantines and
// the damage, because the range of records is unknown.
func infoOf(n *datadir.NamedLog) (client.JournalInfo, error) {
	if n.Err == nil {
		return LogInfo(n.Name, n.Log, FirstEpoch)
	}
	qs, err := Quarantines(n.Log, FirstEpoch)
	return client.JournalInfo{Volume: n.Name, UUID: n.Log.Volume().String(), Quarantines: append([]client.QuarantineStatus{}, qs...),
		Damage: errors.Join(n.Err, err).Error()}, nil
}

// LogInfo describes a volume's readable log.
func LogInfo(name string, l *journal.Log, epoch EpochReader) (client.JournalInfo, error) {
	last := l.Last()
	qs, err := Quarantines(l, epoch)
	return client.JournalInfo{Volume: name, UUID: l.Volume().String(), First: uint64(l.First()), Last: uint64(last.Seq),
		Sum: hex(last.Sum), Bytes: l.Bytes(), Quarantines: append([]client.QuarantineStatus{}, qs...)}, err
}

// EpochReader finds the epoch of a quarantine's first record.
type EpochReader func(*journal.Log, journal.Quarantine) (string, error)

// Quarantines describes the quarantines of a log.
func Quarantines(l *journal.Log, epoch EpochReader) ([]client.QuarantineStatus, error) {
	list, err := l.Quarantines()
	if err != nil {
		return nil, err
	}
	var out []client.QuarantineStatus
	for _, q := range list {
		e, err := epoch(l, q)
		if err != nil {
			return nil, err
		}
		out = append(out, client.QuarantineStatus{ID: q.Name, First: uint64(q.After.Seq) + 1, Last: uint64(q.Last.Seq), Epoch: e})
	}
	return out, nil
}

// FirstEpoch returns the epoch of a quarantine's first record, or "" if the record is damaged, which may be
// why it was quarantined.
func FirstEpoch(l *journal.Log, q journal.Quarantine) (epoch string, err error) {
	err = l.ReadQuarantine(q.Name, func(rec *record.Record) error {
		epoch = rec.Epoch.String()
		return errFound
	})
	if _, ok := errors.AsType[*journal.CorruptError](err); errors.Is(err, errFound) || ok {
		err = nil
	}
	return epoch, err
}

// VerifyOf converts the report of a journal verification.
func VerifyOf(name string, rep *journal.Report) client.JournalVerify {
	out := client.JournalVerify{Volume: name, First: uint64(rep.First), Last: uint64(rep.Last), Records: rep.Records,
		Bytes: rep.Bytes, Damaged: rep.Damaged, Quarantined: rep.Quarantined}
	for _, d := range rep.Damage {
		out.Damage = append(out.Damage, d.Error())
	}
	return out
}

func hex(n uint64) string { return fmt.Sprintf("%016x", n) }
