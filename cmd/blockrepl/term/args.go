package term

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// Permute moves a command's flags before its arguments, because package flag stops at the first argument and
// would miss the flag in `blockrepl volume promote vol0 --dry-run`. Words after "--" remain arguments.
func Permute(app *cli.App, args []string) []string {
	if len(args) < 2 {
		return args
	}
	out := []string{args[0]}
	rest := expandAliases(args[1:])
	commands, flags := app.Commands, []cli.Flag(nil)
	for len(rest) > 0 && !strings.HasPrefix(rest[0], "-") {
		c := FindCommand(commands, rest[0])
		if c == nil && len(commands) > 0 {
			return append(out, rest[0]) // keep only the unknown name, so that it is rejected even with --help
		}
		if c == nil {
			break
		}
		out, rest = append(out, rest[0]), rest[1:]
		commands, flags = c.Subcommands, c.Flags
	}
	var options, arguments []string
	for len(rest) > 0 {
		word := rest[0]
		rest = rest[1:]
		if word == "--" {
			arguments = append(arguments, rest...)
			break
		}
		if !IsOption(word) {
			arguments = append(arguments, word)
			continue
		}
		options = append(options, word)
		if !TakesValue(flags, word) {
			continue
		}
		if len(rest) == 0 {
			return append(out, options...) // the value is missing; an appended argument would be mistaken for it
		}
		options, rest = append(options, rest[0]), rest[1:]
	}
	out = append(out, options...)
	if len(arguments) > 0 && (len(options) > 0 || strings.HasPrefix(arguments[0], "-")) {
		out = append(out, "--")
	}
	return append(out, arguments...)
}

// IsOption reports whether a word of the command line is an option. "-" is a file, and "-15m" a time.
func IsOption(word string) bool {
	return len(word) > 1 && word[0] == '-' && (word[1] < '0' || word[1] > '9')
}

// expandAliases rewrites the conventional forms --version, help and help COMMAND.
func expandAliases(words []string) []string {
	switch words[0] {
	case "--version":
		return append([]string{"version"}, words[1:]...)
	case "help":
		return append(slices.Clone(words[1:]), "--help")
	}
	return words
}

// FindCommand returns the command with the given name or alias, or nil.
func FindCommand(commands []*cli.Command, name string) *cli.Command {
	for _, c := range commands {
		if c.HasName(name) {
			return c
		}
	}
	return nil
}

// TakesValue reports whether the option word is followed by its value.
func TakesValue(flags []cli.Flag, word string) bool {
	name := strings.TrimLeft(word, "-")
	if strings.Contains(name, "=") {
		return false
	}
	for _, f := range flags {
		for _, n := range f.Names() {
			if n == name {
				d, ok := f.(cli.DocGenerationFlag)
				return ok && d.TakesValue()
			}
		}
	}
	return false
}

// CheckArgs returns a usage error unless the command has least to most arguments. names describes them in the
// message.
func CheckArgs(c *cli.Context, least, most int, names string) error {
	name := strings.TrimPrefix(c.Command.HelpName, "blockrepl ")
	switch n := c.NArg(); {
	case n < least:
		return Usagef("%s: needs %s; see `%s --help`", name, names, c.Command.HelpName)
	case n > most:
		return Usagef("%s: too many arguments, from %q on; it takes %s", name, c.Args().Get(most), OrNone(names))
	}
	return nil
}
