package commands

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// entry is a command's place in the tree.
type entry struct {
	rank  int
	build func() *cli.Command
}

// entries has the commands of each noun, and under "" those of the program itself. It changes only while the package is
// initialized.
var entries = map[string][]entry{}

// register adds a command to a noun. Each command's file calls it from init. The help lists the commands of a noun by
// their ranks, which leave gaps for new commands.
func register(noun string, rank int, build func() *cli.Command) {
	entries[noun] = append(entries[noun], entry{rank, build})
	slices.SortStableFunc(entries[noun], func(a, b entry) int { return a.rank - b.rank })
}

// registerNoun is like register, for the noun with that path.
func registerNoun(path string, rank int, usage, help string) {
	parent := path[:max(0, strings.LastIndex(path, " "))]
	register(parent, rank, func() *cli.Command { return noun(path, usage, help, commandsOf(path)...) })
}

// tree returns all commands, in the order in which the help lists them.
func tree() []*cli.Command { return commandsOf("") }

func commandsOf(noun string) (commands []*cli.Command) {
	for _, e := range entries[noun] {
		commands = append(commands, e.build())
	}
	return slices.Clip(commands)
}

// noun returns a command, such as "volume member", that only groups its subcommands (verbs).
func noun(path, usage, help string, verbs ...*cli.Command) *cli.Command {
	words := strings.Fields(path)
	return &cli.Command{
		Name:        words[len(words)-1],
		Usage:       usage,
		UsageText:   "blockrepl " + path + " COMMAND [options] [arguments]",
		Description: help,
		Subcommands: verbs,
		Action: func(c *cli.Context) error {
			if word := c.Args().First(); word != "" {
				return term.Usagef("%s: no command %q%s; it has: %s", path, word, guess(c.App.Commands, words, word), strings.Join(visibleNames(verbs), ", "))
			}
			return term.Usagef("%s: needs a command: %s; see `blockrepl %[1]s --help`", path, strings.Join(visibleNames(verbs), ", "))
		},
	}
}

// walk calls visit for each command below path, hidden or not, with its own path.
func walk(commands []*cli.Command, path []string, visit func(path []string, c *cli.Command)) {
	for _, c := range commands {
		own := slices.Concat(path, []string{c.Name})
		visit(own, c)
		walk(c.Subcommands, own, visit)
	}
}

// descend follows words down the tree of commands. It returns the deepest command that they name, or nil, and the words
// that lead to that command.
func descend(commands []*cli.Command, words []string) (c *cli.Command, path []string) {
	for _, word := range words {
		next := cmdline.FindCommand(commands, word)
		if next == nil {
			break
		}
		c = next
		commands = next.Subcommands
		path = append(path, word)
	}
	return c, path
}

func visibleNames(commands []*cli.Command) (names []string) {
	for _, c := range commands {
		if !c.Hidden {
			names = append(names, c.Name)
		}
	}
	return names
}
