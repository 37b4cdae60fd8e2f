package journaltool

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
)

// MoveReport is the output of `journal move --json`.
type MoveReport struct {
	Journal string `json:"journal"` // the new value of the configuration key journal; "" to remove the key
	Bytes   int64  `json:"bytes"`   // bytes copied
	Dir     string `json:"-"`       // the absolute path of the new place
}

// Move moves the journal of the stopped server with the data directory data to the directory to.
func Move(data, to string, dryRun bool) (r MoveReport, err error) {
	data, errData := filepath.Abs(data)
	to, errTo := filepath.Abs(to)
	if err := errors.Join(errData, errTo); err != nil {
		return r, fmt.Errorf("journal move: %w", err)
	}
	if datadir.SameFile(filepath.Dir(to), data) && filepath.Base(to) == filepath.Base(datadir.JournalDir(data)) {
		to = datadir.JournalDir(data)
	}
	r = MoveReport{Journal: datadir.OwnJournalDir(data, to), Dir: to}
	r.Bytes, err = moveJournal(data, to, dryRun)
	return r, err
}

// moveJournal moves a stopped server's journal to the directory to, and returns the bytes copied. It keeps the journal
// open during the move, which proves that it is readable and locks other commands out.
func moveJournal(data, to string, dryRun bool) (int64, error) {
	s, err := OpenStopped(data)
	if errors.Is(err, journal.ErrLocked) {
		return 0, fmt.Errorf("journal move: %s is in use: stop its server first", data)
	}
	if err != nil {
		return 0, err
	}
	defer s.Close()
	if err := checkOwner("move", s.dir); err != nil {
		return 0, err
	}
	m := datadir.Move{Files: datadir.OSFiles{}, Data: data, To: to, DryRun: dryRun}
	rand.Read(m.ID[:])
	n, err := m.Run()
	if err != nil {
		return 0, fmt.Errorf("journal move: %w", err)
	}
	return n, nil
}
