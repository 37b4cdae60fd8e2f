package commands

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
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/urfave/cli/v2"
)

// recordQuery selects records of a volume's journal. Without a range it selects all records of a quarantine, where the
// server has set diverged records aside.
type recordQuery struct {
	volume string // the volume's name, or on a stopped server also its uuid
	client.JournalQuery
}

// journalSource is a server's journal, stopped or running.
type journalSource interface {
	infos(ctx context.Context) ([]client.JournalInfo, error)
	info(ctx context.Context, volume string) (client.JournalInfo, error)
	records(ctx context.Context, q recordQuery, f func(*client.JournalRecord) error) error
	// dump writes the selected records in their stored encoding.
	dump(ctx context.Context, q recordQuery, w io.Writer) error
	verify(ctx context.Context, volume string, f func(*client.JournalVerify) error) error
}

// journalAction runs do on a stopped server's journal if the first argument is a data directory, and otherwise on that
// of the running server. args describes the remaining arguments.
func journalAction(args arguments, do func(c *cli.Context, s journalSource, args []string) error) cli.ActionFunc {
	running := adminAction(arguments{args.least, args.most, term.OrNone(args.names) + ", after DATA for a stopped server"}, func(c *cli.Context, a *client.Client) error {
		return do(c, &runningJournal{a, c.Duration("timeout")}, c.Args().Slice())
	})
	stopped := localAction(arguments{args.least + 1, args.most + 1, strings.TrimSpace("DATA " + args.names)}, func(c *cli.Context) error {
		s, err := openStopped(c.Args().First())
		if err != nil {
			return err
		}
		defer s.close()
		return do(c, s, c.Args().Tail())
	})
	return func(c *cli.Context) error {
		if isDataDir(c.Args().First()) {
			return stopped(c)
		}
		return running(c)
	}
}

// isDataDir reports whether arg is a data directory rather than a volume name, which cannot contain a slash.
func isDataDir(arg string) bool {
	if arg == "" {
		return false
	}
	_, err := os.Stat(datadir.JournalDir(arg))
	return err == nil || strings.Contains(arg, "/") || strings.HasPrefix(arg, ".")
}

// stoppedJournal reads the journal's files directly, holding their lock.
type stoppedJournal struct {
	data    string
	dir     string // of the journal's files
	journal *journal.Journal
}

func openStopped(data string) (*stoppedJournal, error) {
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
	return &stoppedJournal{data: data, dir: dir, journal: j}, nil
}

// close closes the journal and releases its lock. It ignores errors, because the journal was only read.
func (s *stoppedJournal) close() { _ = s.journal.Close() }

// logs returns the volumes' logs sorted by name.
func (s *stoppedJournal) logs() ([]datadir.NamedLog, error) {
	logs, err := datadir.NamedLogs(s.journal)
	if err != nil { // fail, because a partial list would look complete
		return nil, fmt.Errorf("journal: %w", err)
	}
	if _, err := datadir.OpenCatalog(s.data, datadir.OSFiles{}).ResolveNames(logs); err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	return logs, nil
}

func (s *stoppedJournal) log(volume string) (*datadir.NamedLog, error) {
	logs, err := s.logs()
	if err != nil {
		return nil, err
	}
	var names []string
	for i := range logs {
		if logs[i].Name == volume || logs[i].Log.Volume().String() == volume {
			return &logs[i], nil
		}
		names = append(names, logs[i].Name)
	}
	return nil, fmt.Errorf("journal: %s has no volume %q%s", s.data, volume, term.DidYouMean(volume, names))
}

func (s *stoppedJournal) infos(context.Context) ([]client.JournalInfo, error) {
	logs, err := s.logs()
	if err != nil {
		return nil, err
	}
	list := []client.JournalInfo{}
	for i := range logs {
		info, err := admin.InfoOf(&logs[i])
		if err != nil {
			return nil, fmt.Errorf("journal: volume %s: %w", logs[i].Name, err)
		}
		list = append(list, info)
	}
	return list, nil
}

func (s *stoppedJournal) info(_ context.Context, volume string) (client.JournalInfo, error) {
	log, err := s.log(volume)
	if err == nil && log.Err != nil {
		err = &term.Failure{Code: term.ExitUnhealthy, Err: fmt.Errorf("journal: volume %s: %w", log.Name, log.Err), Next: config.DamagedLogHint(log.Name == log.Log.Volume().String())}
	}
	if err != nil {
		return client.JournalInfo{}, err
	}
	info, err := admin.InfoOf(log)
	info.Volume = volume // as it was typed, which may be the uuid
	return info, err
}

func (s *stoppedJournal) dump(_ context.Context, q recordQuery, w io.Writer) error {
	return s.raw(q, func(r *record.Record) error {
		_, err := w.Write(r.Raw)
		return err
	})
}

func (s *stoppedJournal) records(_ context.Context, q recordQuery, f func(*client.JournalRecord) error) error {
	return s.raw(q, func(rec *record.Record) error {
		r, err := admin.RecordOf(rec, q.Data)
		if err != nil {
			return fmt.Errorf("record %d: %w", rec.Seq, err)
		}
		return f(&r)
	})
}

// raw calls f for each record that q selects, in its stored form.
func (s *stoppedJournal) raw(q recordQuery, f func(*record.Record) error) error {
	named, err := s.log(q.volume)
	if err != nil {
		return err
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

func readQuarantine(log *journal.Log, q recordQuery, f func(*record.Record) error) error {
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

func (s *stoppedJournal) verify(ctx context.Context, volume string, f func(*client.JournalVerify) error) error {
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
		r := client.JournalVerify{Volume: l.Name, Damaged: 1}
		if l.Err != nil {
			r.Damage = []string{l.Err.Error()}
		} else if report, err := l.Log.Verify(ctx, nil); err != nil {
			return err
		} else {
			r = admin.VerifyOf(l.Name, &report)
		}
		if err := f(&r); err != nil {
			return err
		}
	}
	return nil
}
