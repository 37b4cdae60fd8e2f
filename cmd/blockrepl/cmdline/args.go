package cmdline

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

// IsOption reports whether a word of the command line is an option. "-" is a file, and "-15m" a time.
func IsOption(word string) bool {
	return len(word) > 1 && word[0] == '-' && (word[1] < '0' || word[1] > '9')
}

// FindCommand returns the command with the given name or alias, or nil.
func FindCommand(commands []*cli.Command, name string) *cli.Command {
	return (&cli.App{Commands: commands}).Command(name)
}

// TakesValue reports whether the option word is followed by its value.
func TakesValue(flags []cli.Flag, word string) bool {
	name := strings.TrimLeft(word, "-")
	i := slices.IndexFunc(flags, func(f cli.Flag) bool { return slices.Contains(f.Names(), name) })
	if i < 0 {
		return false
	}
	d, ok := flags[i].(cli.DocGenerationFlag)
	return ok && d.TakesValue()
}

// CheckArgs returns a usage error unless the command has least to most arguments. names describes them in the
// message.
func CheckArgs(c *cli.Context, least, most int, names string) error {
	name := strings.TrimPrefix(c.Command.HelpName, "blockrepl ")
	switch n := c.NArg(); {
	case n < least:
		return term.Usagef("%s: needs %s; see `%s --help`", name, names, c.Command.HelpName)
	case n > most:
		return term.Usagef("%s: too many arguments, from %q on; it takes %s", name, c.Args().Get(most), term.OrNone(names))
	}
	return nil
}
