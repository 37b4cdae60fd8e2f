package commands

import (
	"cmp"
	"fmt"
	"io"
	"os/exec"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/pod"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
	"github.com/urfave/cli/v2"
)

// Comes from: root on a server's host, who has mounted a disk. Does: gives the disk to that server. Goes to: package
// setup, and a reload of the server.

func init() {
	//fleet:skip disk add: it changes files and units on the host
	register("disk", 12, diskAddCommand)
	//fleet:skip disk replace: it changes files on the host
	register("disk", 35, diskReplaceCommand)
}

const localDiskExits = `
EXIT STATUS:
   0 done   1 an error   2 wrong usage, or no disk is mounted there   3 refused`

func diskAddCommand() *cli.Command {
	return &cli.Command{
		Name:      "add",
		Usage:     "give this host's server a mounted disk",
		UsageText: "blockrepl disk add PATH [--adopt]",
		Description: `Gives the file system that is mounted at PATH to the server's user, adds its [[disk]] table to
the configuration, and reloads the server. It formats nothing. Type it as root on the
server's host. New copies then go onto the disks, and not into the data directory.

EXAMPLES:
   blockrepl disk add /srv/blockrepl/nvme1
` + localDiskExits,
		Flags:  []cli.Flag{config.FileFlag(), &cli.BoolFlag{Name: "adopt", Usage: "take over another server's disk, with its images"}, dryRunFlag()},
		Action: localAction(exactly("PATH"), diskAdd),
	}
}

func diskAdd(c *cli.Context) error {
	if pod.Inside() {
		return term.Usagef("disk add: the chart writes this server's configuration; add the disk's table to the value servers.settings")
	}
	cfg, err := ownConfig(c)
	if err != nil {
		return err
	}
	name, err := setup.AddDisk(cfg, c.Args().First(), c.Bool("adopt"), c.Bool("dry-run"))
	if err != nil {
		return err
	}
	fmt.Fprintf(c.App.Writer, "disk %s/%s %s %s\n", cfg.ID, name, would(c, "is in", "would be added to"), cfg.Path)
	if c.Bool("dry-run") {
		return nil
	}
	for _, note := range cfg.DiskNotes() {
		fmt.Fprintln(c.App.Writer, "note: "+note)
	}
	return reloadServer(c, cfg)
}

// reloadServer has a running server read its configuration again, or says how to do that.
func reloadServer(c *cli.Context, cfg *config.Config) error {
	switch {
	case config.CheckDataFree(cfg.Data) == nil:
		fmt.Fprintln(c.App.Writer, "the server uses the disk when it starts")
	case !setup.UnderSystemd() || cfg.Path != config.DefaultFile:
		fmt.Fprintln(c.App.Writer, "next: send the server SIGHUP, so that it reloads")
	default:
		if out, err := exec.CommandContext(c.Context, "systemctl", "reload", "blockrepl").CombinedOutput(); err != nil {
			return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("reload the server: %w: %s", err, strings.TrimSpace(string(out))),
				Next: "`blockrepl check --reload` names the cause; then type: systemctl reload blockrepl"}
		}
		fmt.Fprintln(c.App.Writer, "the server reloads; `blockrepl disk list` shows the disk")
	}
	return nil
}

func diskReplaceCommand() *cli.Command {
	return &cli.Command{
		Name:      "replace",
		Usage:     "put an empty disk in the place of a lost one on this host",
		UsageText: "blockrepl disk replace PATH",
		Description: `Mount the new, empty disk at the PATH of the old one, and type this as root on the server's
host. The server then rebuilds the old disk's copies there. It formats nothing. If the old disk
still works, drain it first, because a volume whose only copy is on it would be lost.

EXAMPLES:
   blockrepl disk replace /srv/blockrepl/nvme1
` + localDiskExits,
		Flags: []cli.Flag{config.FileFlag(), dryRunFlag()},
		Action: localAction(exactly("PATH"), func(c *cli.Context) error {
			cfg, err := ownConfig(c)
			if err != nil {
				return err
			}
			name, err := setup.ReplaceDisk(cfg, c.Args().First(), c.Bool("dry-run"))
			if err == nil {
				fmt.Fprintf(c.App.Writer, "disk %s/%s %s; `blockrepl disk list` shows it\n", cfg.ID, name, would(c, "is replaced within seconds", "would be replaced"))
			}
			return err
		}),
	}
}

// ownConfig reads the configuration file of this host's server.
func ownConfig(c *cli.Context) (*config.Config, error) {
	cfg := config.Default()
	if err := cfg.ReadFile(cmp.Or(c.String("config"), config.DefaultFile)); err != nil {
		return nil, err
	}
	cfg.Complete()
	return cfg, nil
}

// newDiskFlags are the flags with which setup and join choose a new server's disks.
func newDiskFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "disk", Usage: "keep the volumes on the disk mounted at `PATH` (repeat; default: the empty disks at " + config.DisksDir + ")"},
		&cli.BoolFlag{Name: "no-disks", Usage: "keep the volumes in the data directory, although this host has disks"},
	}
}

func diskChoice(c *cli.Context) setup.DiskChoice {
	return setup.DiskChoice{Paths: c.StringSlice("disk"), None: c.Bool("no-disks")}
}

// printTakenDisks says where a new server keeps its volumes, if it has disks.
func printTakenDisks(w io.Writer, paths []string) {
	if len(paths) > 0 {
		fmt.Fprintf(w, "note: the server keeps its volumes on %s\n", strings.Join(paths, ", "))
	}
}
