package commands

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/daemon"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip check: it examines the host's configuration, ports and disks
	register("", 50, checkCommand)
}

func checkCommand() *cli.Command {
	return &cli.Command{
		Name:      "check",
		Usage:     "check a configuration without starting",
		UsageText: "blockrepl check [--config FILE]\n   blockrepl check FILE FILE FILE",
		Description: `Checks the configuration by the rules of "serve": first the text, then what it names on
this host, such as the data directory, disks, keys, certificates and images. A mistake in
one volume or disk fails the check, although "serve" would start the others. Without --config
and --cluster it reads /etc/blockrepl/blockrepl.toml. Typed by root, it tries the keys and
disks as the server's user.

It reads the journal as a start does. That may take a while after a crash, and no server
can start on it meanwhile. Nothing is created or changed.

It also notes file systems that are too small for the images, certificates that end soon,
volumes whose servers have changed since the file was written, and whether large writes go
to the disk once or twice. It says who may use each port for clients and commands.

Given several files, one for each server, it checks only their text, and what must be equal
in all: the servers' addresses, cluster, peer_timeout, and the volumes with their members.

With --reload it says what "systemctl reload" would refuse, and what the running server
would need a restart or a command for. It also fails if a certificate has ended.

With --restart it only asks the running server for clients on its host that a restart would
cut off, unless they reconnect by themselves. Upgrades of the package use it. The clients of
a share do not count: the share moves to another gateway, or they wait for the restart.

With --online it also tries the archive with the server's credentials and key: that of the
table [archive], or else that of the cluster's setting. Run it as the server's user, with the
environment that the server has. While the server runs, this implies --reload.

With --json it prints an entry for each good configuration. Mistakes are an error, one a line.

EXAMPLES:
   blockrepl check
   blockrepl check --online
   blockrepl check --reload --config /srv/a.toml
   blockrepl check a.toml b.toml c.toml

EXIT STATUS:
   0 the configuration is good   2 it is not: a line for each mistake
   with --restart:   0 there is no such client   3 there is one`,
		Flags: append(config.Flags(),
			&cli.BoolFlag{Name: "reload", Usage: "check what a reload of the running server would do"},
			&cli.BoolFlag{Name: "ignore-ended", Usage: "with --reload: pass even if a certificate has ended, as the reload itself does"},
			&cli.BoolFlag{Name: "restart", Usage: "check whether a restart of the running server would cut off clients"},
			&cli.BoolFlag{Name: "online", Usage: "try the archive, too: send it every kind of request that backups need"},
			&cli.BoolFlag{Name: "offline", Usage: "check only the text, not the files, devices and locks of this host"},
			jsonFlag()),
		Action: check,
	}
}

func check(c *cli.Context) error {
	var configs []*config.Config
	if c.NArg() == 0 {
		if err := config.UseDefaultFile(c, config.DefaultFile); err != nil {
			return err
		}
		cfg, err := config.Load(c)
		if err != nil {
			return err
		}
		configs = append(configs, cfg)
	}
	var bad []error
	for _, path := range c.Args().Slice() {
		if err := c.Set("config", path); err != nil {
			return term.Usagef("check: %w", err)
		}
		cfg, err := config.Load(c)
		if err != nil {
			bad = append(bad, err)
			continue
		}
		configs = append(configs, cfg)
	}
	if len(bad) > 0 {
		return &term.Failure{Code: term.ExitUsage, Err: errors.Join(bad...)}
	}
	if c.Bool("restart") {
		if len(configs) > 1 {
			return term.Usagef("check: --restart needs one configuration")
		}
		if err := daemon.CheckRestart(c.Context, configs[0].Admin); err != nil || !c.Bool("json") {
			return err
		}
		return printChecked(c, []checked{checkedOf(configs[0])})
	}
	if problems := config.Compare(configs); len(problems) > 0 {
		return &term.Failure{Code: term.ExitUsage, Err: errors.Join(problems...)}
	}
	here := len(configs) == 1 && !c.Bool("offline")
	if c.Bool("online") && !here {
		return term.Usagef("check: --online looks from this host: it wants one configuration, and no --offline")
	}
	// A running server holds the journal and the disks, so only the rules of a reload can be checked.
	reload := c.Bool("reload") || c.Bool("online") && config.CheckDataFree(configs[0].Data) != nil
	var notes, disk []string // notes ask the operator to act; disk lines only inform
	if here {
		problems := []error(nil)
		if reload {
			notes = append(daemon.PreviewReload(c.Context, configs[0]), configs[0].DiskNotes()...)
			for _, err := range configs[0].CheckAsServerUser() {
				notes = append(notes, err.Error())
			}
			problems = configs[0].CheckReload(func(string) bool { return true })
			if !c.Bool("ignore-ended") {
				problems = append(problems, configs[0].InvalidCertificates(time.Now())...)
			}
		} else {
			problems, notes = configs[0].CheckHost()
			problems = append(problems, configs[0].CheckAsServerUser()...)
		}
		archive := configs[0].ArchiveInUse()
		notes = append(notes, archive.Notes...)
		// An unusable setting of the cluster does not stop a reload, so a check of the reload only notes it.
		if archive.Problem != nil && reload && !c.Bool("online") {
			notes = append(notes, archive.Problem.Error())
		} else if archive.Problem != nil {
			problems = append(problems, archive.Problem)
		}
		if c.Bool("online") && len(problems) == 0 {
			tried, err := archive.Settings.Probe(c.Context)
			if err != nil {
				problems = append(problems, err)
			}
			notes = append(notes, tried...)
		}
		if len(problems) > 0 {
			return &term.Failure{Code: term.ExitUsage, Err: configs[0].JoinErrors(problems)}
		}
		notes = append(notes, configs[0].SpaceWarnings()...)
		if !reload {
			disk = configs[0].WriteOnceNotes()
		}
	}
	var list []checked
	for _, cfg := range configs {
		list = append(list, checkedOf(cfg))
	}
	if len(configs) == 1 && !reload {
		list[0].Access = configs[0].AccessNotes()
	}
	list[0].Disk = disk
	list[0].Notes = notes
	return printChecked(c, list)
}

// checked is what `blockrepl check` prints for a valid configuration.
type checked struct {
	Source      string   `json:"source"`
	Cluster     string   `json:"cluster"`
	Server      string   `json:"server"`
	Servers     int      `json:"servers"`
	Volumes     int      `json:"volumes"`
	VolumesHere int      `json:"volumes_here"`
	Soon        []string `json:"soon,omitempty"` // certificates that expire soon
	Access      []string `json:"access,omitempty"`
	Disk        []string `json:"disk,omitempty"`
	Notes       []string `json:"notes,omitempty"`
}

func checkedOf(cfg *config.Config) checked {
	return checked{Source: cfg.Source(), Cluster: cfg.Cluster, Server: cfg.ID, Servers: len(cfg.Servers), Volumes: len(cfg.Volumes),
		VolumesHere: len(cfg.LocalVolumes()), Soon: cfg.ExpiryWarnings(time.Now())}
}

func printChecked(c *cli.Context, list []checked) error {
	return output(c, map[string]any{"configurations": list}, func(w io.Writer) {
		for _, r := range list {
			good := fmt.Sprintf("cluster %s, server %s, %s, %s", r.Cluster, r.Server, term.Count(uint64(r.Servers), "server"), term.Count(uint64(r.Volumes), "volume"))
			if r.VolumesHere < r.Volumes {
				good += fmt.Sprintf(", %d of them here", r.VolumesHere)
			}
			for _, part := range []struct {
				kind  string
				texts []string
			}{{"good", []string{good}}, {"soon", r.Soon}, {"access", r.Access}, {"disk", r.Disk}, {"note", r.Notes}} {
				for _, text := range part.texts {
					fmt.Fprintf(w, "%s: %s: %s\n", r.Source, part.kind, text)
				}
			}
		}
	})
}
