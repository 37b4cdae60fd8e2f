package commands

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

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
	devices := attach.OfContainers(docker.Prefix)
	shares := attach.SharesOfContainers()
	if len(devices)+len(shares) == 0 || !shuttingDown(c.Context) {
		return nil
	}
	if c.Bool("dry-run") {
		_, err := fmt.Fprintf(c.App.Writer, "%s of containers would be unmounted and detached\n", term.Count(uint64(len(devices)+len(shares)), "volume"))
		return err
	}
	server, _ := strconv.Atoi(os.Getenv("MAINPID")) // systemd sets it while the server runs
	return attach.Shutdown(c.Context, devices, shares, server, c.App.Writer)
}

// shuttingDown reports whether the whole host is shutting down, as opposed to a stop or restart of only the server.
func shuttingDown(ctx context.Context) bool {
	// In the last phase of a shutdown, process 1 is systemd-shutdown, which does not answer systemctl. The kernel
	// truncates that name to 15 characters.
	if name, _ := os.ReadFile("/proc/1/comm"); strings.HasPrefix(string(name), "systemd-shutdow") {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, 4*time.Second)
	defer cancel()
	// Systemctl exits with an error in every state but "running".
	state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output()
	return strings.TrimSpace(string(state)) == "stopping"
}
