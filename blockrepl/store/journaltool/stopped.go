package journaltool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Stopped reads the journal's files directly, holding their lock.
type Stopped struct {
	data    string
	dir     string // of the journal's files
	journal *journal.Journal
	disks   stores.Offline
}

// OpenStopped opens the journal of the data directory data for reading.
func OpenStopped(data string) (*Stopped, error) {
	dir, err := datadir.FindJournal(datadir.OSFiles{}, data)
	if err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil, term.Usagef("journal: %s has no journal; name a server's data directory", data)
	} else if err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	j, err := journal.OpenReadOnly(journal.Options{Dir: dir})
	if errors.Is(err, journal.ErrLocked) {
		return nil, &term.Failure{Code: term.ExitError, Err: fmt.Errorf("journal of %s: %w", data, journal.ErrLocked), Next: "if its server is running, ask that: use --admin ADDR instead of " + data}
	}
	if err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	return &Stopped{data: data, dir: dir, journal: j, disks: stores.Offline{Data: data}}, nil
}

// Close closes the journal and releases its lock. It ignores errors, because the journal was only read.
func (s *Stopped) Close() {
	s.disks.Close()
	_ = s.journal.Close()
}

// logs returns the volumes' logs in the data directory, sorted by name.
func (s *Stopped) logs() ([]datadir.NamedLog, error) {
	logs, err := datadir.NamedLogs(s.journal)
	if err != nil { // fail, because a partial list would look complete
		return nil, fmt.Errorf("journal: %w", err)
	}
	if _, err := datadir.OpenCatalog(s.data, datadir.OSFiles{}).ResolveNames(logs); err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	return logs, nil
}

func (s *Stopped) log(volume string) (*datadir.NamedLog, error) {
	logs, err := s.logs()
	if err != nil {
		return nil, err
	}
	var names []string
	for i := range logs {
		if logs[i].Name == volume || logs[i].Log.Volume().String() == volume {
			s.disks.Follow(&logs[i])
			return &logs[i], nil
		}
		names = append(names, logs[i].Name)
	}
	return nil, fmt.Errorf("journal: %s has no volume %q%s", s.data, volume, term.DidYouMean(volume, names))
}

// Infos implements Source.
func (s *Stopped) Infos(context.Context) ([]client.JournalInfo, error) {
	logs, err := s.logs()
	if err != nil {
		return nil, err
	}
	list := []client.JournalInfo{}
	for i := range logs {
		s.disks.Follow(&logs[i])
		info, err := infoOf(&logs[i])
		if err != nil {
			return nil, fmt.Errorf("journal: volume %s: %w", logs[i].Name, err)
		}
		list = append(list, info)
	}
	return list, nil
}

// Info implements Source.
func (s *Stopped) Info(_ context.Context, volume string) (client.JournalInfo, error) {
	log, err := s.log(volume)
	if err == nil && errors.Is(log.Err, stores.ErrUnreachable) {
		err = &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("journal: volume %s: %w", log.Name, log.Err), Next: "mount the disks where the server last had them"}
	}
	if err == nil && log.Err != nil {
		err = &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("journal: volume %s: %w", log.Name, log.Err), Next: datadir.DamagedLogHint(log.Name == log.Log.Volume().String())}
	}
	if err != nil {
		return client.JournalInfo{}, err
	}
	info, err := infoOf(log)
	info.Volume = volume // as it was typed, which may be the uuid
	return info, err
}

// Dump implements Source.
func (s *Stopped) Dump(_ context.Context, q Query, w io.Writer) error {
	return s.raw(q, func(r *record.Record) error {
		_, err := w.Write(r.Raw)
		return err
	})
}

// Records implements Source.
func (s *Stopped) Records(_ context.Context, q Query, f func(*client.JournalRecord) error) error {
	return s.raw(q, func(rec *record.Record) error {
		r, err := RecordOf(rec, q.Data)
		if err != nil {
			return fmt.Errorf("record %d: %w", rec.Seq, err)
		}
		return f(&r)
	})
}

// raw calls f for each record that q selects, in its stored form.
func (s *Stopped) raw(q Query, f func(*record.Record) error) error {
	named, err := s.log(q.Volume)
	if err != nil {
		return err
	}
	if errors.Is(named.Err, stores.ErrUnreachable) {
		return fmt.Errorf("journal: volume %s: %w", named.Name, named.Err)
	}
	log := named.Log
	if q.Quarantine != "" {
		return readQuarantine(log, q, f)
	}
	err = datadir.ReadRecords(log, record.Seq(q.From), record.Seq(q.To), f)
	if err != nil {
		return fmt.Errorf("journal: %w", err)
	}
	return nil
}

func readQuarantine(log *journal.Log, q Query, f func(*record.Record) error) error {
	err := log.ReadQuarantine(q.Quarantine, func(r *record.Record) error {
		if q.From != 0 && (uint64(r.Seq) < q.From || uint64(r.Seq) > q.To) {
			return nil
		}
		return f(r)
	})
	if !errors.Is(err, journal.ErrNoQuarantine) {
		return err
	}
	list, listErr := log.Quarantines()
	var names []string
	for _, q := range list {
		names = append(names, q.Name)
	}
	return errors.Join(fmt.Errorf("journal: %w; there are: %s", err, term.OrNone(strings.Join(names, " "))), listErr)
}

// Verify implements Source.
func (s *Stopped) Verify(ctx context.Context, volume string, f func(*client.JournalVerify) error) error {
	logs, err := s.logs()
	if err != nil {
		return err
	}
	if volume != "" {
		log, err := s.log(volume)
		if err != nil {
			return err
		}
		logs = []datadir.NamedLog{*log}
	}
	for _, l := range logs {
		s.disks.Follow(&l)
		r := client.JournalVerify{Volume: l.Name, Damaged: 1}
		if l.Err != nil {
			r.Damage = []string{l.Err.Error()}
		} else if report, err := l.Log.Verify(ctx, nil); err != nil {
			return err
		} else {
			r = VerifyOf(l.Name, &report)
		}
		if err := f(&r); err != nil {
			return err
		}
	}
	return nil
}
