package commands

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/urfave/cli/v2"
)

func journalMoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "move",
		Usage:     "move a stopped server's journal to another disk",
		UsageText: "blockrepl journal move DATA DIR [--json]",
		Description: `Copies the journal of a stopped server into the empty directory DIR, switches to the copy,
and removes the original. Then set journal = "DIR" in the configuration: until then the
server does not start. With DATA/journal as DIR the journal moves back.

If the command is interrupted, nothing is lost: type it again. Run it as the user that the
server runs as.

EXAMPLES:
   install -d -o blockrepl -m 750 /mnt/nvme/journal
   runuser -u blockrepl -g disk -- blockrepl journal move /var/lib/blockrepl /mnt/nvme/journal

EXIT STATUS:
   0 done   1 an error, or the server runs   2 wrong usage, or another user`,
		Flags:  []cli.Flag{jsonFlag(), dryRunFlag()},
		Action: localAction(exactly("DATA", "DIR"), journalMove),
	}
}

// moveReport is the output of `journal move --json`.
type moveReport struct {
	Journal string `json:"journal"` // the new value of the configuration key journal; "" to remove the key
	Bytes   int64  `json:"bytes"`   // bytes copied
}

func journalMove(c *cli.Context) error {
	if c.Args().Get(1) == "" {
		return term.Usagef("journal move: DIR is empty: name a directory")
	}
	data, errData := filepath.Abs(c.Args().Get(0))
	to, errTo := filepath.Abs(c.Args().Get(1))
	if err := errors.Join(errData, errTo); err != nil {
		return fmt.Errorf("journal move: %w", err)
	}
	if sameFile(filepath.Dir(to), data) && filepath.Base(to) == filepath.Base(datadir.JournalDir(data)) {
		to = datadir.JournalDir(data)
	}
	r := moveReport{Journal: datadir.OwnJournalDir(data, to)}
	var err error
	if r.Bytes, err = moveJournal(data, to, c.Bool("dry-run")); err != nil {
		return err
	}
	if c.Bool("json") {
		return term.PrintJSON(c.App.Writer, r)
	}
	if c.Bool("dry-run") {
		_, err = fmt.Fprintf(c.App.Writer, "the journal would move to %s; %s would be copied\n", to, units.Bytes(r.Bytes))
		return err
	}
	next := "remove the key journal from the configuration"
	if r.Journal != "" {
		next = fmt.Sprintf("set journal = %q in the configuration; under systemd add RequiresMountsFor= and ReadWritePaths= for it with `systemctl edit blockrepl`", to)
	}
	_, err = fmt.Fprintf(c.App.Writer, "the journal is in %s; %s were copied\nnext: %s\n", to, units.Bytes(r.Bytes), next)
	return err
}

// moveJournal moves a stopped server's journal to the directory to, and returns the bytes copied. It keeps the journal
// open during the move, which proves that it is readable and locks other commands out.
func moveJournal(data, to string, dryRun bool) (int64, error) {
	s, err := openStopped(data)
	if errors.Is(err, journal.ErrLocked) {
		return 0, fmt.Errorf("journal move: %s is in use: stop its server first", data)
	}
	if err != nil {
		return 0, err
	}
	defer s.close()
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
