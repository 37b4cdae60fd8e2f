package clusterops

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/journaltool"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the journal endpoints.
// Does: writes records as JSON. Goes to: the operator.

// errEnough stops an iteration over records early.
var errEnough = errors.New("enough")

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
		j, err := journaltool.RecordOf(rec, data)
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

func (s *service) drop(_ context.Context, v *volume.Volume, q client.DropRequest) (client.DropReport, error) {
	if _, err := journalOf(v); err != nil {
		return client.DropReport{}, err
	}
	err := v.ChangeJournal(func(log *journal.Log) error { return log.DropQuarantine(q.Quarantine) })
	if errors.Is(err, journal.ErrNoQuarantine) {
		return client.DropReport{}, fmt.Errorf("%w: %w", server.ErrNotFound, err)
	} else if err != nil {
		return client.DropReport{}, err
	}
	return client.DropReport{Volume: v.Name(), Quarantine: q.Quarantine}, nil
}

func (s *service) journalInfo(_ context.Context, v *volume.Volume, _ url.Values) (client.JournalInfo, error) {
	log, err := journalOf(v)
	if err != nil {
		return client.JournalInfo{}, err
	}
	return journaltool.LogInfo(v.Name(), log, s.epochs.FirstEpoch)
}

func journalVerify(ctx context.Context, v *volume.Volume, _ url.Values) (client.JournalVerify, error) {
	log, err := journalOf(v)
	if err != nil {
		return client.JournalVerify{}, err
	}
	rep, err := log.Verify(ctx, nil)
	if err != nil {
		return client.JournalVerify{}, err
	}
	return journaltool.VerifyOf(v.Name(), &rep), nil
}
