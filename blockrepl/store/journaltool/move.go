package journaltool

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal"
)

// MoveReport is the output of `journal move --json`.
type MoveReport struct {
	Journal string `json:"journal"` // the new value of the configuration key journal; "" to remove the key
	Bytes   int64  `json:"bytes"`   // bytes copied
	Dir     string `json:"-"`       // the absolute path of the new place
	// Left has a line for each disk whose logs could not leave the former directory.
	Left []string `json:"left,omitempty"`
}

// Move moves the journal of the stopped server with the data directory data to the directory to.
func Move(ctx context.Context, data, to string, dryRun bool) (r MoveReport, err error) {
	data, errData := filepath.Abs(data)
	to, errTo := filepath.Abs(to)
	if err := errors.Join(errData, errTo); err != nil {
		return r, fmt.Errorf("journal move: %w", err)
	}
	if datadir.SameFile(filepath.Dir(to), data) && filepath.Base(to) == filepath.Base(datadir.JournalDir(data)) {
		to = datadir.JournalDir(data)
	}
	r = MoveReport{Journal: datadir.OwnJournalDir(data, to), Dir: to}
	err = r.move(ctx, data, dryRun)
	return r, err
}

// move keeps the journal open during the move, which proves that it is readable and locks the server and other commands out.
func (r *MoveReport) move(ctx context.Context, data string, dryRun bool) error {
	s, err := OpenStopped(data)
	if errors.Is(err, journal.ErrLocked) {
		return fmt.Errorf("journal move: %s is in use: stop its server first", data)
	}
	if err != nil {
		return err
	}
	defer s.Close()
	if err := checkOwner("move", s.dir); err != nil {
		return err
	}
	m := datadir.Move{Files: datadir.OSFiles{}, Data: data, To: r.Dir, DryRun: dryRun,
		Vacate: func(dir string) error { return r.moveDiskLogs(ctx, data, dir, dryRun) }}
	rand.Read(m.ID[:])
	n, err := m.Run()
	if err != nil {
		return fmt.Errorf("journal move: %w", err)
	}
	r.Bytes += n
	return nil
}

// moveDiskLogs moves the logs that the disks have in the directory from. A failed disk does not prevent the move of the others.
func (r *MoveReport) moveDiskLogs(ctx context.Context, data, from string, dryRun bool) error {
	list, err := disks.Remembered(datadir.OSFiles{}, data)
	for _, d := range list {
		n, err := stores.MoveLogs(ctx, d, from, r.Journal, dryRun)
		r.Bytes += n
		if err != nil {
			r.Left = append(r.Left, fmt.Sprintf("keep %s until the server has moved the journal of disk %s: %v", from, d.Name, err))
		}
	}
	return errors.Join(err, ctx.Err())
}
