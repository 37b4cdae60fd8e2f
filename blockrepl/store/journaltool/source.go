package journaltool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Query selects records of a volume's journal. Without a range it selects all records of a quarantine, where the
// server has set diverged records aside.
type Query struct {
	Volume string // the volume's name, or on a stopped server also its uuid
	client.JournalQuery
}

// Source is a server's journal, stopped or running.
type Source interface {
	Infos(ctx context.Context) ([]client.JournalInfo, error)
	Info(ctx context.Context, volume string) (client.JournalInfo, error)
	Records(ctx context.Context, q Query, f func(*client.JournalRecord) error) error
	// Dump writes the selected records in their stored encoding.
	Dump(ctx context.Context, q Query, w io.Writer) error
	Verify(ctx context.Context, volume string, f func(*client.JournalVerify) error) error
}

// IsDataDir reports whether arg is a data directory rather than a volume name, which cannot contain a slash.
func IsDataDir(arg string) bool {
	if arg == "" {
		return false
	}
	_, err := os.Stat(datadir.JournalDir(arg))
	return err == nil || strings.Contains(arg, "/") || strings.HasPrefix(arg, ".")
}

// Resolve checks q against the records that s keeps, and completes its range. Without From it selects the last records
// of the log, or a whole quarantine.
func Resolve(ctx context.Context, s Source, q Query, last uint64) (Query, error) {
	info, err := s.Info(ctx, q.Volume)
	if q.Quarantine != "" {
		if f, ok := errors.AsType[*term.Failure](err); ok && f.Code == term.ExitUnhealthy {
			return q, nil // a damaged log's quarantines (set-aside records) may still be intact
		}
		if err == nil {
			err = checkQuarantined(&info, &q)
		}
		return q, err
	}
	switch {
	case err != nil:
		return q, err
	case info.First > info.Last:
		return q, fmt.Errorf("journal: no records of volume %s are kept at present; the next one is %d", q.Volume, info.First)
	case q.From == 0:
		q.From = max(info.First, info.Last-min(info.Last, last-1))
		q.To = info.Last
	case q.From < info.First || q.From > info.Last:
		return q, fmt.Errorf("journal: volume %s has no record %d; it keeps %d to %d", q.Volume, q.From, info.First, info.Last)
	}
	q.To = min(q.To, info.Last)
	return q, nil
}

// checkQuarantined returns an error unless the quarantine exists and overlaps the requested range.
func checkQuarantined(info *client.JournalInfo, q *Query) error {
	var names []string
	for _, have := range info.Quarantines {
		if have.ID == q.Quarantine && q.From != 0 && (q.To < have.First || q.From > have.Last) {
			return fmt.Errorf("journal: quarantine %s has no record %d; it has %d to %d", have.ID, q.From, have.First, have.Last)
		}
		if have.ID == q.Quarantine {
			return nil
		}
		names = append(names, have.ID)
	}
	return fmt.Errorf("journal: volume %s has no quarantine %q; there are: %s", q.Volume, q.Quarantine, term.OrNone(strings.Join(names, " ")))
}
