package commands

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

func volumeRemoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "take a volume out of service",
		UsageText: "blockrepl volume remove VOLUME [--yes] [--force]\nblockrepl volume remove VOLUME --copy SERVER",
		Description: `Removes VOLUME while its servers run, and its name is free at once. What it held is
kept for seven days, in which "blockrepl volume restore" brings it back; then the space is
free. A block device keeps its content until something else is written to it. A server that
is away removes VOLUME when it is back.

On a terminal it asks for the volume's name; elsewhere it needs --yes. It refuses while
clients are attached, unless --force sends them away. --force also gives up a volume whose
servers do not answer: if they return, they keep it for seven days.

EXAMPLES:
   blockrepl volume remove vol1
   blockrepl volume remove vol1 --yes --force
   blockrepl volume remove vol1 --copy c
   blockrepl volume remove vol1~1a2b3c4d
` + volumeExits,
		Flags: adminFlags(
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask"},
			&cli.BoolFlag{Name: "force", Usage: "although clients are attached, or servers are gone for good"},
			&cli.StringFlag{Name: "copy", Usage: "remove only the copy of `SERVER`, which no longer belongs to VOLUME"},
		),
		Action: volumeRemove,
	}
}

func volumeRemove(c *cli.Context) error {
	if err := term.CheckArgs(c, 1, 1, "VOLUME"); err != nil {
		return err
	}
	name := c.Args().First()
	a, err := newAdmin(c)
	if err != nil {
		return err
	}
	var r client.RemoveReport
	if server := c.String("copy"); server != "" {
		a.Server = server
		return command(c, a.Remove, name, client.RemoveRequest{Force: c.Bool("force"), Copy: true}, &r, func(w io.Writer) {
			fmt.Fprintf(w, "the copy of %s on server %s is removed\n", name, server)
		})
	}
	if err := confirmRemoval(c, name); err != nil {
		return err
	}
	return command(c, a.Remove, name, client.RemoveRequest{Force: c.Bool("force")}, &r, func(w io.Writer) {
		if strings.Contains(name, "~") && r.KeptSeconds == 0 {
			fmt.Fprintf(w, "%s is deleted for good\n", name)
			return
		}
		fmt.Fprintf(w, "%s is removed", name)
		if r.KeptSeconds > 0 {
			fmt.Fprintf(w, "; to have it back within %s: blockrepl volume restore %s", term.Retention(r.KeptSeconds), name)
		}
		fmt.Fprintln(w)
	})
}

// confirmRemoval asks the user to type the volume's name, unless --yes is set.
func confirmRemoval(c *cli.Context, name string) error {
	if c.Bool("yes") {
		return nil
	}
	if !term.IsTerminal(os.Stdin) {
		return term.Usagef("volume remove: nobody can be asked here; add --yes to remove %s", name)
	}
	q := term.NewPrompt(os.Stdin, c.App.ErrWriter)
	what := "removes"
	if strings.Contains(name, "~") {
		what = "deletes for good"
	}
	answer := q.Ask(fmt.Sprintf("This %s %s. Type its name to continue:", what, name), func(string) error { return nil })
	if q.Err != nil {
		return q.Err
	}
	if answer != name {
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("volume remove: %q is not %q; nothing was removed", answer, name)}
	}
	return nil
}
