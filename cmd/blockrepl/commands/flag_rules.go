package commands

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// Comes from: every command, once its flags are parsed. Does: refuses what package flag drops or misreads in silence.
// Goes to: the command's action.

// runsAsService reports whether a command is started at boot, or checks the flags of one that is. It only warns,
// because a line that an earlier release accepted must still start it after an upgrade.
func runsAsService(c *cli.Command) bool {
	return c.Name == "serve" || c.Name == "check" || c.Name == "attach"
}

// checkFlags is the Before of every command that has flags.
func checkFlags(c *cli.Context) error {
	err := misreadFlag(c.Command.Flags, invocationOf(c).flags)
	switch {
	case err == nil:
	case runsAsService(c.Command):
		warn(c.App.ErrWriter, err.Error())
	default:
		return term.Usagef("%s: %w", commandName(c), err)
	}
	return nil
}

// octal matches a number whose leading zero changes what package flag reads: 010 would be 8.
var octal = regexp.MustCompile(`^[+-]?0+[1-9]\d`)

// misreadFlag returns an error for the first of words, the flags and values of a line, that would not count as typed.
func misreadFlag(flags []cli.Flag, words []string) error {
	given := term.FlagValues{}
	for i := 0; i < len(words); i++ {
		name, value, attached := strings.Cut(strings.TrimLeft(words[i], "-"), "=")
		if cmdline.TakesValue(flags, words[i]) && i+1 < len(words) {
			i++
			value = words[i]
		} else if !attached {
			value = "true"
		}
		at := slices.IndexFunc(flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), name) })
		if at < 0 {
			continue
		}
		switch flags[at].(type) {
		case *cli.StringSliceFlag:
			continue
		case *cli.IntFlag:
			if octal.MatchString(value) {
				return fmt.Errorf("--%s %s: leave out the leading zero, which makes the number octal", name, value)
			}
		}
		if err := given.Add(flags[at].Names()[0], value); err != nil {
			return err
		}
	}
	return nil
}
