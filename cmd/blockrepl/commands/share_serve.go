package commands

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/iscsi"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/nfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/nvme"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/urfave/cli/v2"
)

// gatewayStartWait is the longest that the start of the gateway's unit waits for the server. A boot must go on without one.
const gatewayStartWait = 10 * time.Second

func init() {
	//fleet:skip share serve: it needs the kernel; the actions share and gateway run its gateway.Run on a simulated host
	register("share", 70, shareServeCommand)
}

func shareServeCommand() *cli.Command {
	return &cli.Command{
		Name:      "serve",
		Usage:     "offer this host as a gateway for shares",
		UsageText: "blockrepl share serve [options]",
		Description: `Reports to the server or door on this host, and exports the volumes that it is given. The unit
blockrepl-shares.service runs it. It needs root, Linux 5.14 or later, and an address of this host
on the Ethernet of each share. It loads the kernel's modules; "blockrepl share show" names a
module or program that is missing.

SIGINT or SIGTERM hands the shares over to other gateways, and then ends it. After a crash the
kernel removes the shares' addresses within seconds. The next start, or --clean-up, removes the
rest of what the gateway has made, and nothing else.

EXAMPLES:
   blockrepl share serve
   blockrepl share serve --admin 127.0.0.1:10811 --nbd 127.0.0.1:10809

EXIT STATUS:
   0 ended by a signal   1 an error   2 wrong usage   3 a gateway runs on this host already`,
		Flags: append(without(adminFlags(), "json", "timeout", "server"),
			&cli.StringFlag{Name: "nbd", EnvVars: config.Env("SHARES_NBD"),
				Usage: "open volumes at `ADDR`, host:port or unix:/path (default: the config's, else " + string(localNBD) + ")"},
			&cli.StringFlag{Name: "gateway-name", EnvVars: config.Env("SHARES_GATEWAY_NAME"), Usage: "call this gateway `NAME` (default: the id of its server)"},
			&cli.StringFlag{Name: "run-dir", Value: linuxhost.DefaultRunDir, EnvVars: config.Env("SHARES_RUN_DIR"),
				Usage: "keep notes and mount points in `DIR`, which a reboot must empty"},
			&cli.BoolFlag{Name: "clean-up", Usage: "only withdraw what a gateway that crashed has left, and end"}),
		Action: localAction(noArguments, shareServe),
	}
}

func shareServe(c *cli.Context) error {
	if err := gateway.CheckName(c.String("gateway-name")); err != nil {
		return term.Usagef("--gateway-name: %w", err)
	}
	log := notice.Tap(slog.New(slog.NewTextHandler(c.App.ErrWriter, nil)))
	ctx, stop := interruptible(c)
	defer stop()
	if c.Bool("clean-up") { // it needs no server, so a broken configuration must not stop it
		return withShareHost(c, "", log, func(host *linuxhost.Host) error { return host.CleanUp(ctx) })
	}
	admin, nbd, err := serverOfThisHost(c)
	if err != nil {
		return err
	}
	return withShareHost(c, nbd, log, func(host *linuxhost.Host) error {
		isShutdown := func(ctx context.Context) bool {
			if os.Getenv("NOTIFY_SOCKET") == "" {
				return false
			}
			stopping, err := shuttingDown(ctx)
			if err != nil {
				log.Warn("the gateway stops without waiting for the clients on this host", "err", err)
			}
			return stopping
		}
		serving, stopServing := outlastLocalClients(ctx, log, host.HasLocalClients, isShutdown)
		defer stopServing()
		return runGateway(serving, gateway.Options{Name: c.String("gateway-name"), Host: host, Client: admin, Logger: log})
	})
}

func withShareHost(c *cli.Context, nbd client.Addr, log *slog.Logger, use func(*linuxhost.Host) error) error {
	if c.String("run-dir") == "" {
		return term.Usagef("--run-dir: want a directory")
	}
	if os.Geteuid() != 0 {
		return &term.Failure{Code: term.ExitError, Err: errors.New("share serve: a gateway needs root's rights"), Next: "systemctl enable --now blockrepl-shares"}
	}
	dir, err := filepath.Abs(c.String("run-dir"))
	if err != nil {
		return err
	}
	kinds := map[client.ShareKind]export.Kind{client.ShareNFS: nfs.New(log), client.ShareISCSI: iscsi.New(log), client.ShareNVMe: nvme.New(log)}
	host, err := linuxhost.Open(linuxhost.Options{RunDir: dir, NBD: nbd, Kinds: kinds, Log: log})
	if errors.Is(err, linuxhost.ErrRunning) {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("share serve: %w", err), Next: "systemctl status blockrepl-shares"}
	} else if err != nil {
		return fmt.Errorf("share serve: %w", err)
	}
	defer host.Close()
	return use(host)
}

// runGateway runs the gateway, and keeps systemd informed.
func runGateway(ctx context.Context, o gateway.Options) error {
	notify := func(state string) { _, _ = daemon.SdNotify(false, state) } // an error only means that systemd is not listening
	o.Ready = func() { notify(daemon.SdNotifyReady) }
	withoutServer := time.AfterFunc(gatewayStartWait, o.Ready)
	defer withoutServer.Stop()
	if limit, _ := daemon.SdWatchdogEnabled(false); limit > 0 {
		var told time.Time
		o.Alive = func() {
			if time.Since(told) > limit/4 {
				told = time.Now()
				notify(daemon.SdNotifyWatchdog)
			}
		}
	}
	return gateway.Run(ctx, o)
}
