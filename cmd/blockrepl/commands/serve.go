package commands

import (
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/daemon"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip serve: it opens real sockets; a fleet starts its servers itself
	register("", 40, serveCommand)
}

func serveCommand() *cli.Command {
	return &cli.Command{
		Name:      "serve",
		Usage:     "run a server",
		UsageText: "blockrepl serve --config FILE [--no-handover]\n   blockrepl serve --cluster lab --id a --server a=HOST:PORT … --volume 'vol0 size=1GiB' …",
		Description: `Runs one server in the foreground. It serves its volumes to NBD clients and replicates
them with the other servers. Options override the file, and the file overrides the
defaults. "blockrepl check" finds mistakes beforehand.

If an image cannot be opened, the other volumes start without it. The server keeps trying,
and "status" gives the reason. A volume whose saved state is damaged stays out until a
restart. The server ends only if it can open no volume at all.

A volume is created once all its servers are up and none of them has seen it before. The
first server in its list becomes the master.

Under systemd it reports readiness (Type=notify) and accepts sockets: those named
"admin" and "metrics", and all others for NBD.

SIGHUP, as sent by "systemctl reload", reads file, flags and environment again. If
anything is wrong, it is logged and nothing changes. Otherwise these take effect: the
addresses of this server and of others, TLS certificates, keys and CAs, more servers, new
volumes, log_level, balance, the hook, the archive, and the permissions of clients, which are
disconnected if they lose theirs. A new address is open before the old one closes, and
connections that stand continue. The log names what needs a restart or a command. Look first
with "blockrepl check --reload".

SIGTERM stops the server within 10 seconds: it answers the requests under way, syncs its
images, and hands mastership to a slave in sync. With on_degraded = majority or continue
it leaves the in-sync set first, so that no write waits for it. With suspend, writes wait
until it is back. SIGINT, or --no-handover, keeps the mastership: then all clients wait.
Under systemd, clients on this host stay connected during a restart.

EXAMPLES:
   blockrepl serve --config /etc/blockrepl/blockrepl.toml
   blockrepl serve --cluster lab --id a --data /srv/br --volume 'vol0 size=10GiB'

EXIT STATUS:
   0 stopped by a signal
   1 an error; another start may do, as when a disk or a key file was not there yet
   78 wrong usage or configuration: correct it first; nothing was touched`,
		Flags: append(config.Flags(),
			&cli.BoolFlag{Name: "no-handover", EnvVars: config.Env("NO_HANDOVER"), Usage: "keep mastership at SIGTERM"},
			&cli.BoolFlag{Name: "supervised", EnvVars: config.Env("SUPERVISED"), Usage: "ignore SIGTERM, and stop in the same way when standard input ends"}),
		Action: localAction(noArguments, serve),
	}
}

func serve(c *cli.Context) error {
	o := daemon.Options{
		Load:     func() (*config.Config, error) { return config.Load(c) },
		Log:      c.App.ErrWriter,
		Version:  version,
		Handover: !c.Bool("no-handover"),
		SetupErr: invocationOf(c).threadsErr,
	}
	if c.Bool("supervised") {
		o.Supervisor = c.App.Reader
	}
	return daemon.Run(c.Context, o)
}

// serveFailure maps usage errors to serve's exit statuses: ExitConfig if the configuration must change,
// ExitError if a restart may succeed.
func serveFailure(err error) error {
	f, ok := errors.AsType[*term.Failure](err)
	if !ok || f.Code != term.ExitUsage {
		return err
	}
	own := *f
	own.Code = term.ExitConfig
	if f.Transient {
		own.Code = term.ExitError
	}
	return &own
}
