package commands

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// Comes from: the words of a command line. Does: sorts them into command, options and arguments. Goes to: the tree of
// commands.

// line is a parsed command line.
type line struct {
	words   []string
	command *cli.Command // nil if the first word is not a command
	path    []string     // the words that name command, such as "volume", "list"
	unknown string       // the word after path, if it should be a subcommand but is not
	// options and arguments are the words after path. An option has neither dashes nor its value.
	options, arguments []string
	// flags holds the options as they were typed, with their dashes and values. lacksValue is set if the line ends
	// before the last option's value.
	flags      []string
	lacksValue bool
}

// wantsJSON reports whether the command line has --json. It works even if the flag parser rejects the line.
func (l *line) wantsJSON() bool { return slices.Contains(l.options, "json") }

// parseLine parses a command line, given without the program's name.
func parseLine(commands []*cli.Command, words []string) (l line) {
	help := 0 // the number of words before the command; 1 if help comes first
	if len(words) > 0 && cmdline.AsksForHelp(words[0]) {
		help = 1
		l.flags = []string{"--help"}
	} else if len(words) > 0 && words[0] == "--version" {
		words = slices.Concat([]string{"version"}, words[1:])
	}
	rest := words[help:]
	l.command, l.path = descend(commands, rest)
	if next := rest[len(l.path):]; len(next) > 0 && !strings.HasPrefix(next[0], "-") && (l.command == nil || len(l.command.Subcommands) > 0) {
		l.unknown = next[0]
	}
	l.words = slices.Concat(words[:help+len(l.path)], flagsAsArguments(l.path, rest[len(l.path):]))
	l.sortWords(l.words[help+len(l.path):])
	return l
}

// sortWords sorts words into l.options and l.arguments. It gives the flags of volume options their standard names.
func (l *line) sortWords(words []string) {
	for i := 0; i < len(words); i++ {
		if words[i] == "--" {
			l.arguments = append(l.arguments, words[i+1:]...)
			return
		}
		if !cmdline.IsOption(words[i]) {
			l.arguments = append(l.arguments, words[i])
			continue
		}
		name, _, _ := strings.Cut(strings.TrimLeft(words[i], "-"), "=")
		if now := optionFlagOf(l.command, name); now != "" {
			words[i] = "--" + now + strings.TrimLeft(words[i], "-")[len(name):]
			name = now
		}
		l.options, l.flags = append(l.options, name), append(l.flags, words[i])
		if l.command != nil && cmdline.TakesValue(l.command.Flags, words[i]) {
			i++
			l.flags = append(l.flags, words[i:min(i+1, len(words))]...)
			l.lacksValue = i == len(words)
		}
	}
}

// ordered returns the line with its flags before its arguments, because package flag stops at the first argument and
// would miss the flag in `blockrepl volume promote vol0 --dry-run`.
func (l *line) ordered() []string {
	switch {
	case l.unknown != "": // drop the flags, so that the unknown word fails even with --help
		return slices.Concat(l.path, []string{l.unknown})
	case l.lacksValue || len(l.arguments) == 0: // an argument would be taken for the last flag's missing value
		return slices.Concat(l.path, l.flags)
	case len(l.flags) == 0 && !strings.HasPrefix(l.arguments[0], "-"):
		return slices.Concat(l.path, l.arguments)
	}
	return slices.Concat(l.path, l.flags, []string{"--"}, l.arguments)
}

func hasPrefix(words, prefix []string) bool {
	return len(words) >= len(prefix) && slices.Equal(words[:len(prefix)], prefix)
}
