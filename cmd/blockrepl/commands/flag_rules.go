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

// overridable are the flags that say how a command reaches a server, waits and prints. Wrappers give them a default that
// their callers override, so the last value counts, with a warning.
var overridable = []string{"admin", "host", "certificates", "config", "timeout", "json"}

// checkFlags is the Before of every command that has flags.
func checkFlags(c *cli.Context) error {
	for _, f := range c.Command.Flags {
		switch err := misreadFlag(f, c.Command.Flags, invocationOf(c).flags); {
		case err == nil:
		case slices.Contains(overridable, f.Names()[0]):
			warn(c.App.ErrWriter, err.Error())
		default:
			return term.Usagef("%s: %w", commandName(c), err)
		}
	}
	return nil
}

// octal matches a number whose leading zero changes what package flag reads: 010 would be 8.
var octal = regexp.MustCompile(`^[+-]?0+[1-9]\d`)

// misreadFlag returns an error if f, one of flags, would not count as it is typed in words, the flags and values of a line.
func misreadFlag(f cli.Flag, flags []cli.Flag, words []string) error {
	given := term.FlagValues{}
	for i := 0; i < len(words); i++ {
		name, value, attached := strings.Cut(strings.TrimLeft(words[i], "-"), "=")
		if cmdline.TakesValue(flags, words[i]) && i+1 < len(words) {
			i++
			value = words[i]
		} else if !attached {
			value = "true"
		}
		if !slices.Contains(f.Names(), name) {
			continue
		}
		switch f.(type) {
		case *cli.StringSliceFlag:
			continue
		case *cli.IntFlag:
			if octal.MatchString(value) {
				return fmt.Errorf("--%s %s: leave out the leading zero, which makes the number octal", name, value)
			}
		}
		if err := given.Add(f.Names()[0], value); err != nil {
			return err
		}
	}
	return nil
}
