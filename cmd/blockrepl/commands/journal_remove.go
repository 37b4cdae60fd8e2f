package commands

import (
	"fmt"
	"io"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/store/journaltool"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
)

// Comes from: the command line. Does: removes a retired volume from a stopped server. Goes to: its journal;
// no other command changes its content offline.

func init() {
	//fleet:skip journal remove: it opens the real files of a stopped server
	register("journal", 60, journalRemoveCommand)
}

func journalRemoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "remove what a stopped server keeps of a retired volume",
		UsageText: "blockrepl journal remove DATA VOLUME [--config FILE] [--dry-run] [--json]",
		Description: `Removes everything that the journal of a stopped server keeps of VOLUME, for ever: records,
quarantines, and that there ever was such a volume. That frees the space. It leaves the image:
remove that yourself. "blockrepl volume remove VOLUME --no-majority" then frees the name.
The running server deletes the records and snapshots on a [[disk]] once the image is gone.

Use it only for a retired volume, and on all its servers. If the others still have the volume,
this server's copy is distrusted and must be resynced, as if it had lost its disk.

The command is refused while the configuration has the volume. Run it as the user that the
server runs as, or the server could not open what it writes.

EXAMPLES:
   runuser -u blockrepl -g disk -- blockrepl journal remove /var/lib/blockrepl vol1 --dry-run
   runuser -u blockrepl -g disk -- blockrepl journal remove /var/lib/blockrepl vol1

EXIT STATUS:
   0 done   1 an error, no such volume, or the server runs   2 wrong usage, or another user
   3 refused: the configuration has the volume`,
		Flags: []cli.Flag{config.FileFlag(), jsonFlag(),
			dryRunFlag()},
		Action: localAction(exactly("DATA", "VOLUME"), journalRemove),
	}
}

func journalRemove(c *cli.Context) error {
	data := c.Args().Get(0)
	configured := func(name string) (string, error) { return config.FileWithVolume(c.String("config"), data, name) }
	r, err := journaltool.Remove(data, c.Args().Get(1), configured, c.Bool("dry-run"))
	if err != nil {
		return err
	}
	return output(c, r, func(w io.Writer) { printRemoval(w, &r) })
}

func printRemoval(w io.Writer, r *journaltool.RemoveReport) {
	what := "its saved state"
	switch {
	case r.Damage != "":
		what += ", damaged records"
	case r.First <= r.Last: // a log may have no records after a clean shutdown
		what += fmt.Sprintf(", records %d to %d (%s)", r.First, r.Last, units.Bytes(r.Bytes))
	}
	if n := len(r.Quarantines); n > 0 {
		what += ", " + term.Count(uint64(n), "quarantine")
	}
	verb := "would remove"
	if r.Removed {
		verb = "removed"
	}
	fmt.Fprintf(w, "%s %s (%s) from the journal: %s\n", verb, r.Volume, r.UUID, what)
	if r.Image != "" {
		fmt.Fprintf(w, "its image is still there: %s\n", r.Image)
	}
	if r.ImageOnDisk != "" {
		fmt.Fprintf(w, "the image's path is a link; the space is taken by %s\n", r.ImageOnDisk)
	}
}
