package commands

import (
	"context"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/setup"
	"github.com/urfave/cli/v2"
)

// Comes from: the line that `blockrepl server invite` printed. Does: fetches keys and configuration from the server
// that it names, and writes them as setup does. Goes to: the operator, who starts the server.

func init() {
	//fleet:skip join: it dials a real socket, and installs files and units on the host
	register("", 30, joinCommand)
}

func joinCommand() *cli.Command {
	return &cli.Command{
		Name:      "join",
		Usage:     "make this host a server of a cluster that runs",
		UsageText: "blockrepl join ADDRESS TOKEN [--door] [--dir DIR]",
		Description: `Type the line that "blockrepl server invite" printed. It fetches this server's keys, and the
addresses of the others, and writes its configuration. From then on the others know this
server, also after a restart; nobody has to edit their files. It starts nothing, and prints
the command to type next.

The configuration has what the others have: permissions of clients, the archive, [hook] and
balance. Files that these settings name, such as the archive's key, are not copied: the command
says which files this host lacks, and how to copy them. The options of a volume, such as history,
come with the volume. The server keeps its volumes on the empty disks that are mounted at
/srv/blockrepl. If one of them holds files, name the disks with --disk. Nothing is formatted.

With --door the server holds no volumes. It exports those of the cluster to the clients on
this host, and hides the failures of other servers from them. Without --door it accepts NBD
clients from other hosts if the inviting server does. An invitation with --volumes or
--project implies --door.

TOKEN names the cluster's CA, so the command trusts no server but one of that cluster.
Nothing is overwritten.

EXAMPLES:
   blockrepl join 10.0.0.1:10810 TOKEN
   blockrepl join 10.0.0.1:10810 TOKEN --door

EXIT STATUS:
   0 done   1 an error   2 wrong usage, or something would be overwritten
   3 refused, as when TOKEN was used or has expired   6 the server does not answer`,
		Flags: append([]cli.Flag{
			&cli.BoolFlag{Name: "door", Usage: "hold no volumes, and only serve this host's clients"},
			&cli.StringFlag{Name: "dir", Value: "/etc/blockrepl", Usage: "write below `DIR`"},
			&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "timeout", Value: 30 * time.Second, Usage: "give up after `TIME`"}},
			dryRunFlag(),
		}, newDiskFlags()...),
		Action: localAction(exactly("ADDRESS", "TOKEN"), join),
	}
}

func join(c *cli.Context) error {
	addr, err := config.RemoteAddr(c.Args().First())
	if err != nil {
		return term.Usagef("join: %w", err)
	}
	token, err := client.ParseJoinToken(c.Args().Get(1))
	if err != nil {
		return term.Usagef("join: %w", err)
	}
	p, err := setup.ForJoin(c.String("dir"))
	if err != nil {
		return err
	}
	if p.Disks, err = diskChoice(c).Choose(c.Bool("door")); err != nil {
		return err
	}
	configFile := p.ConfigFile()
	ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
	defer cancel()
	if c.Bool("dry-run") {
		r, err := client.PlanJoin(ctx, addr, token)
		if err == nil {
			_, err = fmt.Fprintf(c.App.Writer, "would write %s and the keys beside it: server %s of cluster %s; the token is still unused\n", configFile, r.Server, r.Cluster)
		}
		if err == nil {
			printTakenDisks(c.App.Writer, p.DiskPaths())
		}
		return err
	}
	r, err := p.Join(ctx, addr, token, c.Bool("door"))
	if err != nil {
		return err
	}
	fmt.Fprintf(c.App.Writer, "wrote %s and the keys beside it: server %s of cluster %s\n", configFile, r.Server, r.Cluster)
	if r.Limit.Operator {
		fmt.Fprintf(c.App.Writer, "note: this door (proxy) opens only %s; commands and plugins on this host manage them, as operator %s\n", r.Limit, r.Server)
	} else if r.Limited {
		fmt.Fprintf(c.App.Writer, "note: this door (proxy) opens only %s, and gives no commands to the cluster; type administrative commands on a server\n", r.Limit)
	}
	printClientNote(c.App.Writer, p, p.Hosts[0])
	printTakenDisks(c.App.Writer, p.DiskPaths())
	host, _, _ := net.SplitHostPort(string(addr)) // validated by RemoteAddr
	printPrerequisites(c.App.Writer, &r.Settings, host, p.Systemd)
	fmt.Fprintf(c.App.Writer, "\nnext, here:\n   %s\n", startCommand(configFile))
	if r.Door {
		fmt.Fprintln(c.App.Writer, "then, to use a volume:\n   blockrepl attach /dev/nbd0 VOLUME 127.0.0.1:10809")
		return nil
	}
	fmt.Fprintf(c.App.Writer, "then, to give it a volume that server %s did not have before:\n   %v\n", r.Server, finding.Run("volume member add", "VOLUME", r.Server))
	return nil
}

// printPrerequisites prints the steps required before the server can start. host is an existing server to
// copy from.
func printPrerequisites(w io.Writer, s *config.Shared, host string, systemd bool) {
	p := setup.PrerequisitesOf(s)
	grant := p.Directory != "" && systemd
	if len(p.Files) == 0 && !p.Unmounted && !grant && !p.Credentials {
		return
	}
	at := host
	if strings.Contains(host, ":") {
		at = "[" + host + "]"
	}
	fmt.Fprint(w, "\nfirst, here, provide what the configuration names and this host lacks:\n")
	for _, path := range p.Files {
		fmt.Fprintf(w, "   mkdir -p %s && scp -p root@%s:%s %[1]s/\n", units.ShellWord(filepath.Dir(path)), at, units.ShellWord(path))
		if systemd && (s.Hook == nil || path != s.Hook.Command[0]) {
			fmt.Fprintf(w, "   chown %s %s\n", setup.User, units.ShellWord(path))
		}
	}
	if p.Unmounted {
		fmt.Fprintf(w, "   mount the disk of the archive as on %s, so that there is %s\n", host, p.Directory)
	}
	if grant {
		fmt.Fprintf(w, "   let the server write there, by `systemctl edit blockrepl`: ReadWritePaths=%s below [Service]\n", p.Directory)
	}
	if p.Credentials {
		how := "in the server's environment"
		if systemd {
			how = "by `systemctl edit blockrepl`"
		}
		fmt.Fprintf(w, "   set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for the archive as on %s, %s\n", host, how)
	}
}
