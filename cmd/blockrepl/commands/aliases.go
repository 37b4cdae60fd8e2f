package commands

import (
	"cmp"
	"os"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
)

// Comes from: the words of a command line. Does: translates the spellings of 0.3.0, which keep working without a
// warning and appear in no help. Goes to: the tree of commands.

// alias describes how a command was spelled in 0.3.0.
type alias struct {
	old, now string            // the command's words in 0.3.0 and today; old is "" if they are the same
	flags    map[string]string // old flag name to new; also applies to the subcommands
	// force is set if the command took --force in 0.3.0. --force stands for all of the command's flags that override a
	// check.
	force bool
	// hidden is set if the command's arguments have changed too. It returns a hidden command that parses the arguments
	// of 0.3.0.
	hidden func() *cli.Command
}

var aliases = []alias{
	{now: "events", flags: map[string]string{"follow": "watch", "f": "watch"}},
	{now: "attach", flags: map[string]string{"timeout": "request-timeout"}},
	{now: "report", flags: map[string]string{"log": "log-file"}},
	{now: "journal show", flags: map[string]string{"data": "payload"}},
	{now: "docker serve", flags: map[string]string{"state": "state-dir"}},
	{now: "docker release", force: true},

	{now: "volume create", force: true}, // package option translates the old names of a volume's options
	{now: "volume clone", force: true},
	{now: "volume rename", force: true},
	{now: "volume remove", force: true},
	{old: "volume restore", now: "volume undelete", force: true},
	{old: "set", now: "volume set"},
	{old: "resize", now: "volume resize", force: true},
	{old: "init", now: "volume init", flags: map[string]string{"keep": "as-is"}},
	{old: "verify", now: "volume scrub", flags: map[string]string{"from": "winner"}},
	{old: "promote", now: "volume promote"},
	{old: "resolve", now: "volume resolve", flags: map[string]string{"keep": "winner"}, force: true},
	{old: "member", now: "volume member"},
	{old: "forget", now: "volume member exclude", force: true},

	{old: "bookmark", now: "snapshot", hidden: releasedBookmark},
	{old: "diff", now: "snapshot diff", hidden: releasedDiff},
	{old: "rollback", now: "snapshot rollback", hidden: releasedRollback, force: true},

	{old: "archive", now: "backup", flags: map[string]string{"from": "archive"}},
	{now: "backup verify", flags: map[string]string{"data": "read-data"}},
	{now: "backup drill", force: true},
	{old: "restore", now: "backup restore", flags: map[string]string{"to": "at", "volume": "source"}},

	{old: "invite", now: "server invite", force: true},
	{old: "retire", now: "server retire", force: true},
	{old: "heal", now: "server heal"},
	{old: "balance", now: "server balance", flags: map[string]string{"copies": "move-copies"}},

	{old: "cert revoked", now: "cert list --revoked"},
	{old: "cert", now: "cert create", flags: map[string]string{"server": "for-server", "client": "for-client", "admin": "for-admin", "view": "for-viewer"}},
	{now: "cert revoke", force: true},
}

// withAliases adds to the tree of commands what only 0.3.0 spelled: the hidden commands, and the hidden --force flags.
func withAliases(commands []*cli.Command) []*cli.Command {
	for _, a := range aliases {
		var spellings []*cli.Command
		if a.hidden != nil {
			c := a.hidden()
			c.Hidden = true
			commands, spellings = append(commands, c), append(spellings, c)
		}
		if !a.force {
			continue
		}
		now, _ := descend(commands, strings.Fields(a.now))
		for _, c := range append(spellings, now) {
			c.Flags = append(c.Flags, &cli.BoolFlag{Name: "force", Hidden: true, Usage: "override every check that a flag can override"})
		}
	}
	return commands
}

// line is a parsed command line, with the spellings of release 0.3.0 translated to the current ones.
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
	// oldSpelling is set if the command was typed as release 0.3.0 spelled it. Its output then stays as it was in 0.3.0,
	// for scripts.
	oldSpelling bool
}

// wantsJSON reports whether the command line has --json. It works even if the flag parser rejects the line.
func (l *line) wantsJSON() bool { return slices.Contains(l.options, "json") }

// translate parses a command line, and replaces the commands and flags of release 0.3.0 with their current spellings.
func translate(commands []*cli.Command, words []string) (l line) {
	help := 0 // the number of words before the command; 1 if help comes first
	if len(words) > 0 && cmdline.AsksForHelp(words[0]) {
		help = 1
		l.flags = []string{"--help"}
	} else if len(words) > 0 && words[0] == "--version" {
		words = slices.Concat([]string{"version"}, words[1:])
	}
	rest := words[help:]
	for _, a := range aliases {
		if old := strings.Fields(a.old); a.matches(rest) {
			l.oldSpelling = true
			if a.hidden == nil {
				rest = slices.Concat(strings.Fields(a.now), rest[len(old):])
			}
			break
		}
	}
	l.words = slices.Concat(words[:help], rest)
	l.command, l.path = descend(commands, rest)
	if next := rest[len(l.path):]; len(next) > 0 && !strings.HasPrefix(next[0], "-") && (l.command == nil || len(l.command.Subcommands) > 0) {
		l.unknown = next[0]
	}
	l.words = slices.Concat(l.words[:help+len(l.path)], flagsAsArguments(l.path, l.words[help+len(l.path):]))
	l.translateOptions(l.words[help+len(l.path):])
	return l
}

// matches reports whether words begin with the command's old spelling. The old command "cert" (now "cert create") is
// also the first word of current commands. So "cert" matches only if an option follows and none asks for help, or if it
// stands alone and BLOCKREPL_CONFIG is set.
func (a *alias) matches(words []string) bool {
	old := strings.Fields(a.old)
	if len(old) == 0 || !hasPrefix(words, old) {
		return false
	}
	if !hasPrefix(strings.Fields(a.now), old) {
		return true
	}
	if len(words) == len(old) {
		return os.Getenv(config.EnvPrefix+"CONFIG") != ""
	}
	return cmdline.IsOption(words[len(old)]) && !slices.ContainsFunc(words, func(word string) bool { return cmdline.IsOption(word) && cmdline.AsksForHelp(word) })
}

// translateOptions renames the options in words, and sorts the words into l.options and l.arguments.
func (l *line) translateOptions(words []string) {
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
		if now := cmp.Or(renamedFlag(l.path, name), optionFlagOf(l.command, name)); now != "" {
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

// renamedFlag returns the new name of a flag of the command at path, or "".
func renamedFlag(path []string, name string) string {
	for _, a := range aliases {
		if now := a.flags[name]; now != "" && hasPrefix(path, strings.Fields(a.now)) {
			return now
		}
	}
	return ""
}

// inTypedSpelling rewrites advice such as "add --winner" in an error message to the flag's name in 0.3.0, if the
// command was typed in that release's spelling. Old scripts read those messages.
func (l *line) inTypedSpelling(text string) string {
	for _, a := range aliases {
		if !l.oldSpelling || !hasPrefix(l.path, strings.Fields(a.now)) {
			continue
		}
		for old, now := range a.flags {
			text = strings.NewReplacer("add --"+now+" ", "add --"+old+" ", "or --"+now+" ", "or --"+old+" ").Replace(text)
		}
	}
	return text
}

func hasPrefix(words, prefix []string) bool {
	return len(words) >= len(prefix) && slices.Equal(words[:len(prefix)], prefix)
}
