package commands

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/front/attach"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/docker"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip detach: it needs the kernel
	register("", 190, detachCommand)
}

func detachCommand() *cli.Command {
	return &cli.Command{
		Name:      "detach",
		Usage:     "detach a block device that nobody uses",
		UsageText: "blockrepl detach DEVICE",
		Description: `Detaches DEVICE, such as /dev/nbd0, from its volume. A "blockrepl attach" that runs for it ends.

A device in use stays attached, and the command names its user: a mount, swap, LVM, LUKS,
multipath, RAID or a loop device on top of it, or a program that has it open. End that use
first. It also stays when no server answers, since the check needs one.

The server's unit runs it with --at-shutdown and no DEVICE. That does nothing unless systemd
is shutting the host down. Then it stops the containers that still use volumes of the CSI
driver or the Docker plugin, by SIGKILL after 20 s, and unmounts and detaches those volumes.
With --at-shutdown, the command ignores SIGTERM and SIGHUP, because a shutdown may send them.

EXAMPLES:
   umount /srv && blockrepl detach /dev/nbd0

EXIT STATUS:
   0 detached, or not attached   1 an error, or in use   2 wrong usage`,
		Flags:  []cli.Flag{&cli.BoolFlag{Name: "at-shutdown", Usage: "release the volumes of containers, if the host is shutting down"}, dryRunFlag()},
		Action: detach,
	}
}

func detach(c *cli.Context) error {
	if c.Bool("at-shutdown") {
		return detachAtShutdown(c)
	}
	if err := cmdline.CheckArgs(c, 1, 1, "DEVICE"); err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return attach.PlanDetach(c.Args().First(), c.App.Writer)
	}
	return attach.Detach(c.Args().First(), c.App.Writer)
}

func detachAtShutdown(c *cli.Context) error {
	if err := cmdline.CheckArgs(c, 0, 0, ""); err != nil {
		return err
	}
	// In a pod, a shutdown also signals this process and the systemctl that it starts. A child inherits ignored signals.
	signal.Ignore(syscall.SIGTERM, syscall.SIGHUP)
	devices := attach.OfContainers(docker.Prefix)
	shares := attach.SharesOfContainers()
	if len(devices)+len(shares) == 0 {
		return nil
	}
	if stopping, err := shuttingDown(c.Context); !stopping {
		return err
	}
	if c.Bool("dry-run") {
		_, err := fmt.Fprintf(c.App.Writer, "%s of containers would be unmounted and detached\n", term.Count(uint64(len(devices)+len(shares)), "volume"))
		return err
	}
	server, _ := strconv.Atoi(os.Getenv("MAINPID")) // systemd sets it while the server runs
	return attach.Shutdown(c.Context, devices, shares, server, c.App.Writer)
}

const (
	// systemdWait is how long systemd has to say whether the host is shutting down. It is long, because systemd is busiest
	// at a shutdown. TimeoutStopSec in the server's unit covers it and attach.Shutdown.
	systemdWait = 20 * time.Second
	// systemdPause is the pause after a question that systemd has not answered.
	systemdPause = 200 * time.Millisecond
)

// shuttingDown reports whether the whole host is shutting down, as opposed to a stop or restart of only the server. It
// returns an error if systemd does not answer in time. A host without systemctl never counts as shutting down.
func shuttingDown(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, systemdWait)
	defer cancel()
	for {
		// In the last phase of a shutdown, process 1 is systemd-shutdown, which does not answer systemctl. The kernel
		// truncates that name to 15 characters.
		if name, _ := os.ReadFile("/proc/1/comm"); strings.HasPrefix(string(name), "systemd-shutdow") {
			return true, nil
		}
		// Systemctl exits with an error in every state but "running". Without an answer it prints nothing, or "unknown".
		output, err := exec.CommandContext(ctx, "systemctl", "is-system-running").Output()
		switch state := strings.TrimSpace(string(output)); {
		case errors.Is(err, exec.ErrNotFound):
			return false, nil
		case state != "" && state != "unknown":
			return state == "stopping", nil
		case !clock.Sleep(ctx, systemdPause):
			return false, fmt.Errorf("systemctl is-system-running does not say whether the host is shutting down: %w", ctx.Err())
		}
	}
}
