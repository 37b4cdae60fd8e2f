package commands

import (
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/urfave/cli/v2"
)

// groupPrefix marks the name of a group where a volume's could stand. No volume has a colon in its name, so a group
// may have the name of one of its volumes.
const groupPrefix = "group:"

// volumesOf returns the volumes that an argument means: those of group:NAME, or else the one that it names.
func volumesOf(c *cli.Context, a *client.Client, word string) ([]string, error) {
	group, isGroup := strings.CutPrefix(word, groupPrefix)
	if !isGroup {
		return []string{word}, nil
	}
	volumes, err := membersOf(c, a, group)
	if err == nil && len(volumes) == 0 {
		err = &term.Failure{Code: term.ExitError, Err: fmt.Errorf("no volume is in the group %q", group),
			Next: "to put one there: " + finding.Run("volume set", "VOLUME", "group="+group).Text}
	}
	return volumes, err
}

func membersOf(c *cli.Context, a *client.Client, group string) (volumes []string, _ error) {
	if !client.ValidName(group) {
		return nil, term.Usagef("%s: group %q: 1 to 64 letters, digits, dots, dashes and underscores are allowed", commandName(c), group)
	}
	members, err := askOnce(c, a.Group, group)
	for _, v := range members {
		volumes = append(volumes, v.Name)
	}
	return volumes, err
}

// checkNewGroup refuses a group that has volumes, because the copy of one machine would join another machine.
func checkNewGroup(c *cli.Context, a *client.Client, group string) error {
	volumes, err := membersOf(c, a, group)
	if err == nil && len(volumes) > 0 {
		err = &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("there is a group %s, with %s", group, someOf(volumes)), Next: "choose another name"}
	}
	return err
}

// nameInCopy returns the name that a volume of the group from has in that group's copy to. If the volume's name begins
// with the group's, as vm1-data does with vm1, that part is replaced. Otherwise the copy's name is put in front.
func nameInCopy(volume, from, to string) string {
	rest, begins := strings.CutPrefix(volume, from)
	switch {
	case from == to:
		return volume
	case begins && (rest == "" || strings.ContainsAny(rest[:1], "-_.")):
		return to + rest
	}
	return to + "-" + volume
}
