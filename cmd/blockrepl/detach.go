package main

import (
	"github.com/blockrepl/blockrepl/cmd/blockrepl/attach"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func detachCommand() *cli.Command {
	return &cli.Command{
		Name:      "detach",
		Usage:     "detach a block device that nobody uses",
		UsageText: "blockrepl detach DEVICE",
		Description: `Detaches DEVICE, such as /dev/nbd0, from its volume. A "blockrepl attach" that runs for it ends.

A device in use stays attached, and the command names its user: a mount, swap, LVM, LUKS,
multipath, RAID or a loop device on top of it, or a program that has it open. End that use
first. It also stays when no server answers, since the check needs one.

EXAMPLES:
   umount /srv && blockrepl detach /dev/nbd0

EXIT STATUS:
   0 detached, or not attached   1 an error, or in use   2 wrong usage`,
		Action: detach,
	}
}

func detach(c *cli.Context) error {
	if err := term.CheckArgs(c, 1, 1, "DEVICE"); err != nil {
		return err
	}
	return attach.Detach(c.Args().First(), c.App.Writer)
}
