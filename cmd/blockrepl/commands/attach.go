package commands

import (
	"cmp"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip attach: it needs the kernel; the clients with tokens run its client.Tenure
	register("", 180, attachCommand)
}

func attachCommand() *cli.Command {
	return &cli.Command{
		Name:      "attach",
		Usage:     "attach a volume as a block device, and keep it attached",
		UsageText: "blockrepl attach DEVICE VOLUME SERVER [SERVER …] [--backup] [--at MOMENT] [--writable]",
		Description: `Connects DEVICE, such as /dev/nbd0, to VOLUME on the first SERVER (host:port) that serves it, and
keeps running. When the connection dies, or the server stops answering while another one takes
this client, it connects to the next server and hands the new socket to the kernel, which sends
unanswered requests again. A mounted file system waits and sees no error. The command stays with
a server that is only slow.

One SERVER is enough, since every server exports every volume. The command learns the
addresses of the volume's copies from it. Prefer the server or door on this host
(127.0.0.1:10809 or unix:PATH): all traffic between hosts then runs over TLS.

After "blockrepl volume resize" the device grows within seconds, even while it is mounted. Then
grow the file system: resize2fs DEVICE, or xfs_growfs.

SIGINT or SIGTERM detaches the device, unless it is in use by a mount, as swap or by a program. A
device in use stays attached, but nobody reconnects it until you run the same command again.
"blockrepl detach" detaches a device later, if it is not in use.

Each connection carries a newer token, taken from the clock, so that a write stuck in an old
server can never overwrite a newer one. If a client of this name has written with a token from a
clock that was ahead, a new start continues above that token. If two hosts use the same client
name, the command that was started first ends with status 3. A second device for the same volume
and client name on this host is refused.

--takeover takes the volume from its holder before the device appears. A device that has lost
its volume to another client never writes again, not even after that client has left or this
command is started again. The command then ends with status 3.

With --at the device shows what the volume held at a snapshot, or at a time such as -15m, while
the volume stays in use. To mount the device, add --writable, because the file system must write
to replay its journal, which may still hold synced files. These writes never reach the volume,
and are gone when the device is detached. XFS also needs mount -o nouuid.

With --backup the device shows the volume as the archive has it: at --at, or else its newest
state. VOLUME and --at mean what --source and --at mean to "blockrepl backup restore", so the
volume may be removed, or belong to another cluster. The server downloads only what you read.
Name every SERVER that may take over, because the command cannot learn other servers for a
backup.

With --connections the kernel gives each group of CPUs its own connection to the server, so a
large read does not delay the small ones of other CPUs. All connections move together. The
kernel then closes any connection on which a request waits for --request-timeout, by default
3s, and a fail-over takes that long. The timeout grows while requests queue for longer, as they
do under the limits of a volume.

It needs root, the nbd module (modprobe nbd) and Linux 5.14. The kernel speaks plain TCP:
use a door on networks that you do not trust. Without the driver use nbdfuse or QEMU,
which speak TLS.

--dry-run checks the device and finds the server, but does not claim the volume. So it cannot
say whether another client holds it; "blockrepl status" does.

If no server serves the volume at the start, the command ends and gives the reasons. Under
systemd (Type=notify) it waits for one, and reports readiness when the device is attached;
deploy/systemd has the unit, and the line for /etc/fstab.

EXAMPLES:
   blockrepl attach /dev/nbd0 vol0 127.0.0.1:10809
   blockrepl attach /dev/nbd0 vol0 host-a:10809 host-b:10809 host-c:10809 --connections 4
   blockrepl attach /dev/nbd0 vol0 host-a:10809 host-b:10809 --client db1 --takeover
   blockrepl attach /dev/nbd1 vol0 host-a:10809 host-b:10809 --at before-upgrade --writable
   blockrepl attach /dev/nbd1 vol0 127.0.0.1:10809 --backup --at -7d --writable

EXIT STATUS:
   0 detached, by a signal or a command   2 wrong usage
   1 an error, or no NBD driver in this kernel, or still in use at the end
   3 refused: another client holds the volume, or has attached it since`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "client", Usage: "this client's `NAME`, the same on every attachment (default: the host's name)"},
			&cli.BoolFlag{Name: "takeover", Usage: "take the volume from the client that holds it"},
			&cli.BoolFlag{Name: "readonly", Usage: "attach read-only"},
			&cli.IntFlag{Name: "connections", Value: 1, Usage: "open `N` connections to the server, at most 16 and best no more than this host has CPUs"},
			&cli.StringFlag{Name: "at", Usage: "attach what the volume held at `SNAPSHOT`, or at a time, read-only"},
			&cli.BoolFlag{Name: "backup", Usage: "attach the volume's backup in the archive, read-only, without restoring it"},
			asOfFlag(),
			&cli.BoolFlag{Name: "writable", Usage: "with --at or --backup: accept writes, and discard them at the detach"},
			&cli.StringFlag{Name: "changes", Value: attach.DefaultChangesDir, Usage: "with --writable: keep the writes in a file in `DIR`"},
			&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "request-timeout", Value: attach.DefaultTimeout, Usage: "`TIME` after which the kernel resends unanswered requests at a fail-over; it also logs each request that waits longer"}},
			&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "silence", Value: 4 * time.Second, Usage: "an idle connection ends when its host is silent for `TIME`, at most 2m"}},
			&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "give-up", Value: 24 * time.Hour, Usage: "if no server is found, I/O errors begin after `TIME`, in whole seconds"}},
			dryRunFlag(),
		},
		Action: localAction(arguments{3, 2 + attach.MaxServers, "DEVICE, VOLUME and at least one SERVER"}, runAttach),
	}
}

func runAttach(c *cli.Context) error {
	o := attach.Options{
		Device: c.Args().First(), Volume: c.Args().Get(1), Client: c.String("client"),
		Takeover: c.Bool("takeover"), ReadOnly: c.Bool("readonly"),
		At: c.String("at"), Backup: c.Bool("backup"), Writable: c.Bool("writable"), ChangesDir: c.String("changes"),
		Connections: c.Int("connections"), Silence: c.Duration("silence"), GiveUp: c.Duration("give-up"),
		Wait: os.Getenv("NOTIFY_SOCKET") != "", Out: c.App.Writer,
	}
	asOf, err := asOfTime(c)
	if err != nil {
		return err
	}
	if !asOf.IsZero() {
		o.AsOf = asOf.Format(time.RFC3339Nano)
	}
	if o.Connections == 0 { // reject an explicit 0, which Options would take for the default
		return term.Usagef("attach: --connections 0: want 1 to %d", client.QueuesMax)
	}
	if c.IsSet("request-timeout") {
		o.Timeout = c.Duration("request-timeout")
		if o.Timeout == 0 {
			return term.Usagef("attach: --request-timeout 0s: want at least 100ms")
		}
	}
	for _, s := range c.Args().Slice()[2:] {
		o.Servers = append(o.Servers, client.Addr(s))
	}
	ctx, stop := interruptible(c)
	defer stop()
	if c.Bool("dry-run") {
		return attach.Plan(ctx, o)
	}
	return attach.Run(ctx, o)
}

// attachHint returns a hint on how to attach a volume.
func attachHint(c *cli.Context, volume string, ids ...string) string {
	return "to use it, on a client: " + attachCommandLine(c, volume, ids...)
}

// attachCommandLine returns the text of a `blockrepl attach` command that the user can run on a client. It names an
// NBD device that is free on this host, because this host may be the client. The servers come from the local
// configuration and are assumed to share one NBD port, as setup and join arrange. If ids is not empty, only those
// servers are named.
func attachCommandLine(c *cli.Context, volume string, ids ...string) string {
	if !onThisHost(c) {
		return "blockrepl attach DEVICE " + volume + " SERVER…"
	}
	var at struct {
		Door   bool            `toml:"door"`
		NBD    []client.Addr   `toml:"nbd"`
		Server []config.Server `toml:"server"`
	}
	servers := ""
	if text, err := config.ReadText(cmp.Or(c.String("config"), config.DefaultFile)); err == nil && c.String("host") == "" {
		if _, err := toml.Decode(text, &at); err == nil && len(at.NBD) > 0 {
			host, port, err := net.SplitHostPort(string(at.NBD[0]))
			if err != nil || at.Door || at.NBD[0].Network() != "tcp" || net.ParseIP(host).IsLoopback() {
				// Name only the local NBD address, because each client uses the server on its own host.
				at.Server = nil
				servers = string(at.NBD[0])
			}
			for _, s := range at.Server {
				if host, _, err := net.SplitHostPort(string(s.Addr)); err == nil && s.Addr.Reachable() && (len(ids) == 0 || slices.Contains(ids, s.ID)) {
					servers += " " + net.JoinHostPort(host, port)
				}
			}
		}
	}
	return "blockrepl attach " + cmp.Or(attach.FreeDevice(), "DEVICE") + " " + volume + " " + cmp.Or(strings.TrimSpace(servers), "SERVER…")
}
