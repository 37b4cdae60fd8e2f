package commands

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
	"github.com/urfave/cli/v2"
)

// Comes from: a host that has the program and nothing else. Does: writes the configuration and
// the keys of its server, and a file for each other server that does the same there. Goes to:
// the operator, who starts the servers.

func init() {
	//fleet:skip setup: it installs files and units on the host
	register("", 20, setupCommand)
}

func setupCommand() *cli.Command {
	return &cli.Command{
		Name:      "setup",
		Usage:     "write a server's configuration and certificates",
		UsageText: "blockrepl setup --size SIZE ADDRESS ADDRESS …\n   blockrepl setup --no-volume ADDRESS ADDRESS …\n   blockrepl setup --from FILE",
		Description: `Writes a commented configuration and certificates for a new cluster with one volume, and
prints the commands to type next. It starts nothing. On a terminal it asks for what is
missing. --no-volume leaves the cluster empty, as for "blockrepl backup restore --all".

On the first host, give the addresses of all servers, this host's first. They become
servers a, b, c and so on. For each other host it writes a file with that host's
configuration and keys. "setup --from FILE" installs it there; "-" reads it from a pipe,
such as ssh.

Each host's server keeps its volumes on the empty disks that are mounted at /srv/blockrepl, if
there are any. If one of them holds files, name the disks with --disk. Nothing is formatted.

Servers speak TLS with each other, and accept NBD clients only from their own host. Every
server exports every volume. Name each host that only uses volumes with --door: its server
stores nothing. For clients that cannot run a door, --open-nbd opens port 10809, and anyone
who reaches it may write.

Nothing is overwritten. With two servers, writes wait while one is away. With three or more,
the others continue, and replace a dead master by themselves (on_degraded = "majority").

EXAMPLES:
   blockrepl setup
   blockrepl setup --size 100GiB 10.0.0.1 10.0.0.2 10.0.0.3
   blockrepl setup --size 100GiB --door 10.0.0.9 10.0.0.1 10.0.0.2 10.0.0.3
   blockrepl setup --no-volume 10.0.0.1 10.0.0.2 10.0.0.3
   ssh root@10.0.0.2 blockrepl setup --from - </etc/blockrepl/certs/server-b.setup

EXIT STATUS:
   0 done   1 an error   2 wrong usage, or something would be overwritten`,
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "size", Usage: "`SIZE` of the volume, such as 100GiB; it can grow later"},
			&cli.StringFlag{Name: "volume", Value: "vol0", Usage: "the volume's `NAME`"},
			&cli.BoolFlag{Name: "no-volume", Usage: "create no volume"},
			&cli.StringFlag{Name: "cluster", Value: "main", Usage: "the cluster's `NAME`"},
			&cli.StringFlag{Name: "dir", Value: "/etc/blockrepl", Usage: "write below `DIR`; --from defaults to the first host's directory"},
			&cli.StringSliceFlag{Name: "door", Usage: "add a server without volumes at `ADDRESS`, for the clients of that host"},
			&cli.BoolFlag{Name: "open-nbd", Usage: "accept NBD clients from other hosts, on every server that is not a door"},
			&cli.StringFlag{Name: "from", Usage: "install the `FILE` that setup on the first host made for this host"},
			dryRunFlag(),
		}, newDiskFlags()...),
		Action: runSetup,
	}
}

func runSetup(c *cli.Context) error {
	if from := c.String("from"); from != "" {
		if err := cmdline.CheckArgs(c, 0, 0, ""); err != nil {
			return err
		}
		dir := ""
		if c.IsSet("dir") {
			dir = c.String("dir")
		}
		return setupFrom(c.App.Writer, from, dir, diskChoice(c), c.Bool("dry-run"))
	}
	p := &setup.Plan{Cluster: c.String("cluster"), Volume: c.String("volume"), Size: c.String("size"), Dir: c.String("dir"), OpenNBD: c.Bool("open-nbd"), Systemd: setup.UnderSystemd()}
	addresses := c.Args().Slice()
	if c.Bool("no-volume") {
		if c.IsSet("size") || c.IsSet("volume") {
			return term.Usagef("setup: --no-volume takes neither --size nor --volume")
		}
		p.Volume = ""
	}
	lacksSize := func() bool { return p.Size == "" && !c.Bool("no-volume") }
	if (len(addresses) == 0 || lacksSize()) && term.IsTerminal(c.App.Reader) {
		q := term.NewPrompt(c.App.Reader, c.App.Writer)
		if len(addresses) == 0 {
			addresses = strings.Fields(q.Ask("Addresses of all servers, this host's first (such as 10.0.0.1 10.0.0.2 10.0.0.3):", setup.CheckServers))
		}
		if lacksSize() {
			p.Size = q.Ask("Size of the volume (such as 100GiB):", setup.CheckSize)
		}
		if q.Err != nil {
			return fmt.Errorf("setup: %w", q.Err)
		}
	}
	if len(addresses) == 0 || lacksSize() {
		return term.Usagef("setup: needs --size SIZE and the addresses of all servers, this host's first; --no-volume needs no size; see `%s --help`", c.Command.HelpName)
	}
	err := setup.CheckServers(strings.Join(addresses, " "))
	if !c.Bool("no-volume") {
		err = errors.Join(err, setup.CheckSize(p.Size), checkNewVolume(p.Volume))
	}
	if err != nil {
		return term.Usagef("setup: %w", err)
	}
	if err := p.SetHosts(addresses, c.StringSlice("door")); err != nil {
		return err
	}
	if p.Disks, err = diskChoice(c).Choose(p.Hosts[0].Door); err != nil {
		return err
	}
	return writeSetup(c.App.Writer, p, c.Bool("dry-run"))
}

func writeSetup(w io.Writer, p *setup.Plan, dryRun bool) error {
	text, err := p.Write(dryRun)
	if err != nil {
		return err
	}
	if dryRun {
		_, err := fmt.Fprintf(w, "would write the keys of %s below %s, and this %s:\n\n%s", term.Count(uint64(len(p.Hosts)), "server"), p.Certs(), p.ConfigFile(), text)
		return err
	}
	printNextSteps(w, p)
	return nil
}

func setupFrom(w io.Writer, path, dir string, choice setup.DiskChoice, dryRun bool) error {
	piped := path == "-"
	if piped {
		path = "/dev/stdin"
	}
	cfg, configFile, err := setup.InstallBundle(path, dir, choice, dryRun)
	if err != nil {
		return err
	}
	verb := "wrote"
	if dryRun {
		verb = "would write"
	}
	fmt.Fprintf(w, "%s %s and the keys beside it: server %s of cluster %s\n", verb, configFile, cfg.ID, cfg.Cluster)
	var paths []string
	for _, d := range cfg.Disks {
		paths = append(paths, d.Path+d.Pool)
	}
	printTakenDisks(w, paths)
	if dryRun {
		return nil
	}
	if !piped || dir != "" { // otherwise setup on the first host has printed the start command
		fmt.Fprintf(w, "\nnext, here:\n   %s\n", startCommand(configFile))
	}
	return nil
}

// startCommand returns the command that starts the server and, under systemd, enables it at boot.
func startCommand(config string) string {
	if setup.UnderSystemd() {
		return "systemctl enable --now blockrepl"
	}
	return "blockrepl serve --config " + config
}

// printNextSteps prints a summary and the commands to run next.
func printNextSteps(w io.Writer, p *setup.Plan) {
	configFile := p.ConfigFile()
	volume := "no volume"
	last := "create a volume, or restore those of a lost cluster:\n   " + finding.Run("volume create", "NAME", "SIZE").Text + "\n   " + finding.Run("backup restore", "--all", "--archive", "URL", "--key", "FILE").Text
	if p.Volume != "" {
		volume = fmt.Sprintf("volume %s with %s", p.Volume, p.Size)
		last = "wait until the volume is healthy:\n   " + finding.Run("status", "--watch").Text
	}
	fmt.Fprintf(w, "wrote %s and the keys beside it: cluster %s, %s\n", configFile, p.Cluster, volume)
	if cfg := config.Default(); cfg.ReadFile(configFile) == nil {
		cfg.Complete()
		for _, text := range cfg.SpaceWarnings() {
			fmt.Fprintln(w, "note: "+text)
		}
	}
	if len(p.Hosts) > 1 {
		fmt.Fprintf(w, "note: %s has the keys of the CA and of all servers: once they run, move it to a safe place\n", p.Certs())
	}
	printClientNote(w, p, p.Hosts[0])
	printTakenDisks(w, p.DiskPaths())
	fmt.Fprintln(w, "\nnext, here:")
	for _, h := range p.Hosts[1:] {
		there := "blockrepl setup --from -"
		if p.Systemd {
			there = "'" + there + " && " + startCommand(configFile) + "'"
		}
		fmt.Fprintf(w, "   ssh root@%s %s <%s\n", h.Host, there, p.Bundle(h))
	}
	fmt.Fprintln(w, "   "+startCommand(configFile))
	if len(p.Hosts) > 1 && !p.Systemd {
		fmt.Fprintf(w, "on each other host:\n   %s\n", startCommand(configFile))
	}
	fmt.Fprintln(w, "once all of them run, "+last)
}

// printClientNote explains how clients reach the volumes, given the NBD addresses of host h.
func printClientNote(w io.Writer, p *setup.Plan, h setup.Host) {
	if p.OpenNBD && !h.Door {
		fmt.Fprintf(w, "note: anyone who reaches %s may write; [nbd_tls] in the configuration restricts that\n", h.At("10809"))
		return
	}
	fmt.Fprintln(w, "note: clients connect to the server on their own host, at 127.0.0.1:10809, which exports the volumes")
	group := "the server's group; [nbd_socket] in the configuration names another"
	if p.Systemd {
		group = "the group " + config.UnitGroup
	}
	fmt.Fprintln(w, "note: it admits root and "+group)
	if !h.Door {
		fmt.Fprintf(w, "note: another host needs a door (a proxy: `blockrepl server invite`, then `blockrepl join --door`); if it cannot run one, add %q to nbd in the configuration\n", h.At("10809"))
	}
}
