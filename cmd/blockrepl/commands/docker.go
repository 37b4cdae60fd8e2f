package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/docker"
	"github.com/urfave/cli/v2"
)

func dockerNBDFlag() cli.Flag {
	return &cli.StringFlag{Name: "nbd", EnvVars: config.Env("DOCKER_NBD"),
		Usage: "open volumes at `ADDR`, host:port or unix:/path (default: the config's, else " + string(localNBD) + ")"}
}

func init() {
	//fleet:skip docker serve: it needs the kernel
	register("docker", 10, dockerServeCommand)
	//fleet:skip docker release: it needs a volume that the plugin has attached
	register("docker", 20, dockerReleaseCommand)
}

func dockerServeCommand() *cli.Command {
	return &cli.Command{
		Name:      "serve",
		Usage:     "run the plugin",
		UsageText: "blockrepl docker serve [options]",
		Description: `Answers Docker and Podman on a unix socket, and keeps the devices of mounted volumes
connected. It needs root, the nbd module, e2fsprogs, and a server or door on this host.
On a limited door it has the door's rights: see --operator in "blockrepl server invite --help".

SIGINT or SIGTERM ends it and leaves all mounts in place. The next start adopts them.

EXAMPLES:
   blockrepl docker serve
   blockrepl docker serve --admin 127.0.0.1:10811 --nbd 127.0.0.1:10809

EXIT STATUS:
   0 ended by a signal   1 an error   2 wrong usage`,
		Flags: append(without(adminFlags(), "json", "timeout", "server"), dockerNBDFlag(),
			&cli.StringFlag{Name: "socket", Value: "/run/docker/plugins/blockrepl.sock", EnvVars: config.Env("DOCKER_SOCKET"),
				Usage: "listen on `PATH`; Docker names the driver after this socket's file"},
			&cli.StringFlag{Name: "state-dir", Value: "/var/lib/blockrepl-docker", EnvVars: config.Env("DOCKER_STATE"),
				Usage: "keep mount points and their counts in `DIR`"}),
		Action: localAction(noArguments, dockerServe),
	}
}

func dockerServe(c *cli.Context) (err error) {
	o := docker.Options{Socket: c.String("socket"), Log: slog.New(slog.NewTextHandler(c.App.ErrWriter, nil))}
	if o.Admin, o.NBD, err = serverOfThisHost(c); err != nil {
		return err
	}
	if o.StateDir, err = filepath.Abs(c.String("state-dir")); err != nil {
		return err
	}
	ctx, stop := interruptible(c)
	defer stop()
	return docker.Serve(ctx, o)
}

func dockerReleaseCommand() *cli.Command {
	return &cli.Command{
		Name:      "release",
		Usage:     "take a volume from a dead host, so that another can mount it",
		UsageText: "blockrepl docker release NAME [--disconnect]",
		Description: `Frees the Docker volume NAME, which a host has mounted and cannot unmount any more. If that
host is alive after all, its mount can never write again: its requests wait until it is
restarted. The volume holds what a power cut of that host would leave.

EXAMPLES:
   blockrepl docker release data
` + volumeExits,
		Flags:  adminFlags(dockerNBDFlag(), disconnectFlag(), dryRunFlag()),
		Action: localAction(exactly("NAME"), dockerRelease),
	}
}

func dockerRelease(c *cli.Context) error {
	admin, nbd, err := serverOfThisHost(c)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
	defer cancel()
	name := c.Args().First()
	by, err := docker.Release(ctx, admin, nbd, name, c.Bool("disconnect"), c.Bool("dry-run"))
	switch {
	case errors.Is(err, docker.ErrConnected):
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("docker release: %s has %s mounted, and is still connected", by, name),
			Next: "stop its containers there; if they may lose their unsaved writes and hang, add --disconnect"}
	case err != nil:
		return fmt.Errorf("docker release %s: %w", name, err)
	case c.Bool("json"):
		return term.PrintJSON(c.App.Writer, map[string]string{"name": name, "taken_from": by})
	case by != "" && c.Bool("dry-run"):
		fmt.Fprintf(c.App.Writer, "%s would be taken from %s\n", name, by)
	case by == "":
		fmt.Fprintf(c.App.Writer, "%s is not mounted on any host\n", name)
	default:
		fmt.Fprintf(c.App.Writer, "%s is taken from %s; any host can mount it now\n", name, by)
	}
	return nil
}

const localNBD = client.Addr("127.0.0.1:10809")

// serverOfThisHost returns an admin client for this host's server, and the server's NBD address. Among the configured NBD
// addresses it prefers a unix socket.
func serverOfThisHost(c *cli.Context) (*client.Client, client.Addr, error) {
	admin, err := newAdmin(c)
	if err != nil {
		return nil, "", err
	}
	admin.Passed = nil
	var file struct {
		NBD []client.Addr `toml:"nbd"`
	}
	if text, err := config.ReadText(cmp.Or(c.String("config"), config.DefaultFile)); err == nil {
		_, _ = toml.Decode(text, &file) // the server reports a bad file
	}
	first := func(ok func(client.Addr) bool) client.Addr {
		if i := slices.IndexFunc(file.NBD, ok); i >= 0 {
			return file.NBD[i]
		}
		return ""
	}
	nbd := cmp.Or(client.Addr(c.String("nbd")), first(func(a client.Addr) bool { return a.Network() == "unix" }),
		first(client.Addr.Local), first(client.Addr.Reachable), localNBD)
	if err := nbd.Check(); err != nil {
		return nil, "", term.Usagef("--nbd: %w", err)
	}
	return admin, nbd, nil
}
