package admin

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the journal endpoints, and the journal commands on a stopped server.
// Does: writes records as JSON. Goes to: the operator.

// errEnough stops an iteration over records early.
var errEnough = errors.New("enough")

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

// InfoOf describes the journal of a stopped server's volume. For a damaged journal it reports only the quarantines and
// the damage, because the range of records is unknown.
func InfoOf(n *datadir.NamedLog) (client.JournalInfo, error) {
	if n.Err == nil {
		return infoOf(n.Name, n.Log, firstEpoch)
	}
	qs, err := quarantines(n.Log, firstEpoch)
	return client.JournalInfo{Volume: n.Name, UUID: n.Log.Volume().String(), Quarantines: append([]client.QuarantineStatus{}, qs...),
		Damage: errors.Join(n.Err, err).Error()}, nil
}

func infoOf(name string, l *journal.Log, epoch epochReader) (client.JournalInfo, error) {
	last := l.Last()
	qs, err := quarantines(l, epoch)
	return client.JournalInfo{Volume: name, UUID: l.Volume().String(), First: uint64(l.First()), Last: uint64(last.Seq),
		Sum: hex(last.Sum), Bytes: l.Bytes(), Quarantines: append([]client.QuarantineStatus{}, qs...)}, err
}

// epochReader finds the epoch of a quarantine's first record.
type epochReader func(*journal.Log, journal.Quarantine) (string, error)

func quarantines(l *journal.Log, epoch epochReader) ([]client.QuarantineStatus, error) {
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

// firstEpoch returns the epoch of a quarantine's first record, or "" if the record is damaged, which may be
// why it was quarantined.
func firstEpoch(l *journal.Log, q journal.Quarantine) (epoch string, err error) {
	err = l.ReadQuarantine(q.Name, func(rec *record.Record) error {
		epoch = rec.Epoch.String()
		return errEnough
	})
	if _, ok := errors.AsType[*journal.CorruptError](err); errors.Is(err, errEnough) || ok {
		err = nil
	}
	return epoch, err
}

// quarantineKey identifies a quarantine across volumes.
type quarantineKey struct {
	volume record.VolumeID
	journal.Quarantine
}

// epochOf is firstEpoch with a cache.
func (d *API) epochOf(l *journal.Log, q journal.Quarantine) (string, error) {
	key := quarantineKey{l.Volume(), q}
	if epoch, ok := d.epochs.Load(key); ok {
		return epoch.(string), nil
	}
	epoch, err := firstEpoch(l, q)
	if err == nil {
		d.epochs.Store(key, epoch)
	}
	return epoch, err
}

// journalOf returns a volume's journal, or ErrNotFound if it has none yet.
func journalOf(v *volume.Volume) (*journal.Log, error) {
	if log := v.Journal(); log != nil {
		return log, nil
	}
	return nil, fmt.Errorf("volume %q has no journal yet: %w", v.Name(), server.ErrNotFound)
}

// streamJournal writes one JournalRecord per line. An error after the first line is sent as a final
// CommandError line.
func streamJournal(w http.ResponseWriter, r *http.Request, v *volume.Volume) error {
	log, err := journalOf(v)
	if err != nil {
		return err
	}
	q := r.URL.Query()
	first := uint64(log.First())
	last := uint64(log.Last().Seq)
	if q.Get("quarantine") != "" {
		first = 1
		last = math.MaxUint64
	}
	from, errFrom := number(q.Get("from"), first)
	to, errTo := number(q.Get("to"), last)
	limit, errLimit := number(q.Get("limit"), recordsMax)
	if err := cmp.Or(errFrom, errTo, errLimit); err != nil {
		return err
	}
	data := q.Get("data") != "" && q.Get("data") != "0"
	raw := q.Get("raw") != "" && q.Get("raw") != "0"
	w.Header().Set("Content-Type", "application/x-ndjson") // an error response replaces this type
	if raw {
		w.Header().Set("Content-Type", "application/octet-stream")
		limit = math.MaxUint64
	}
	enc := json.NewEncoder(w)
	lines := uint64(0)
	emit := func(rec *record.Record) error {
		if err := r.Context().Err(); err != nil {
			return err
		}
		if uint64(rec.Seq) < from || lines >= limit {
			return nil
		}
		if uint64(rec.Seq) > to {
			return errEnough
		}
		if raw {
			lines++
			_, err := w.Write(rec.Raw)
			return err
		}
		j, err := RecordOf(rec, data)
		if err != nil {
			return err
		}
		lines++
		if err := enc.Encode(j); err != nil {
			return err
		}
		if lines >= limit {
			return errEnough
		}
		return nil
	}
	if name := q.Get("quarantine"); name != "" {
		err = log.ReadQuarantine(name, emit)
	} else {
		err = datadir.ReadRecords(log, record.Seq(from), min(record.Seq(to), log.Last().Seq), emit)
	}
	switch {
	case err == nil, errors.Is(err, errEnough):
		return nil
	case lines > 0 && raw:
		panic(http.ErrAbortHandler) // the client must not mistake a truncated stream for a complete one
	case lines > 0:
		return enc.Encode(client.CommandError{Text: err.Error(), Code: client.CodeRefused})
	case errors.Is(err, journal.ErrTrimmed), errors.Is(err, journal.ErrNotYet), errors.Is(err, journal.ErrNoQuarantine):
		return fmt.Errorf("%w: %w", server.ErrNotFound, err)
	}
	return err
}

func number(text string, unset uint64) (uint64, error) {
	if text == "" {
		return unset, nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return n, nil
}

func (d *API) journalInfo(w http.ResponseWriter, _ *http.Request, v *volume.Volume) error {
	log, err := journalOf(v)
	if err != nil {
		return err
	}
	info, err := infoOf(v.Name(), log, d.epochOf)
	if err == nil {
		operation.Answer(w, info)
	}
	return err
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

func journalVerify(w http.ResponseWriter, r *http.Request, v *volume.Volume) error {
	log, err := journalOf(v)
	if err != nil {
		return err
	}
	rep, err := log.Verify(r.Context(), nil)
	if err == nil {
		operation.Answer(w, VerifyOf(v.Name(), &rep))
	}
	return err
}

func hex(n uint64) string { return fmt.Sprintf("%016x", n) }
