package commands

import (
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip completion: it asks no server
	register("", 260, completionCommand)
}

func completionCommand() *cli.Command {
	return &cli.Command{
		Name:      "completion",
		Usage:     "print shell completion for bash, zsh or fish",
		UsageText: "blockrepl completion bash|zsh|fish",
		Description: `Prints a completion script for the shell. It completes commands and options, and in bash and
zsh also the volumes, snapshots, servers and disks of the cluster that would be asked.

EXAMPLES:
   blockrepl completion bash > /etc/bash_completion.d/blockrepl
   blockrepl completion zsh  > "${fpath[1]}/_blockrepl"
   blockrepl completion fish > ~/.config/fish/completions/blockrepl.fish

EXIT STATUS:
   0 done   2 no such shell`,
		Action: localAction(arguments{1, 1, "bash, zsh or fish"}, completion),
	}
}

func completion(c *cli.Context) error {
	shell := c.Args().First()
	script, known := map[string]string{"bash": bashCompletion, "zsh": zshCompletion, "fish": fishCompletion(c.App.Commands)}[shell]
	if !known {
		return term.Usagef("completion: no shell %q: want bash, zsh or fish", shell)
	}
	_, err := fmt.Fprint(c.App.Writer, script)
	return err
}

// The scripts query the program, so they never go out of date. They pass the words as an array, so typed text
// is never evaluated.
const bashCompletion = `# bash completion for blockrepl
_blockrepl() {
	local cur=${COMP_WORDS[COMP_CWORD]} words=("${COMP_WORDS[@]:1:COMP_CWORD-1}")
	[[ $cur == -* ]] && words+=("$cur")
	mapfile -t COMPREPLY < <(compgen -W "$("${COMP_WORDS[0]}" "${words[@]}" --generate-bash-completion 2>/dev/null)" -- "$cur")
	[[ ${COMPREPLY[*]} == *@ ]] && compopt -o nospace 2>/dev/null
	return 0
}
shopt -u hostcomplete # or bash would split VOLUME@NAME
complete -o bashdefault -o default -F _blockrepl blockrepl
`

const zshCompletion = `#compdef blockrepl
_blockrepl() {
	local -a opts args
	args=("${(@)words[2,$((CURRENT-1))]}")
	[[ ${words[CURRENT]} == -* ]] && args+=("${words[CURRENT]}")
	opts=("${(@f)$(${words[1]} "${args[@]}" --generate-bash-completion 2>/dev/null)}")
	if [[ -n ${opts[1]} ]]; then compadd -- "${opts[@]}"; else _files; fi
}
# From a directory of fpath this file is the function's body at its first call.
if [[ ${funcstack[1]} == _blockrepl ]]; then _blockrepl "$@"; else compdef _blockrepl blockrepl; fi
`

// fishPrelude defines two fish functions: __blockrepl_in tests that the command line begins with the given words, and
// __blockrepl_at that it has exactly those words.
const fishPrelude = `# fish completion for blockrepl
function __blockrepl_in
	set -l words (commandline -opc)
	string match -q -- "$argv *" "$words[2..-1] "
end
function __blockrepl_at
	set -l words (commandline -opc)
	set -e words[1]
	test "$words" = "$argv"
end
`

// fishCompletion declares all commands and flags statically, as fish expects.
func fishCompletion(commands []*cli.Command) string {
	var b strings.Builder
	b.WriteString(fishPrelude)
	walk(commands, nil, func(path []string, c *cli.Command) {
		if c.Hidden {
			return
		}
		fmt.Fprintf(&b, "complete -c blockrepl -n '__blockrepl_at %s' -f -a %s -d %s\n", strings.Join(path[:len(path)-1], " "), c.Name, fishQuote(c.Usage))
		fishOptions(&b, "__blockrepl_in "+strings.Join(path, " "), c.VisibleFlags())
	})
	return b.String()
}

func fishOptions(b *strings.Builder, when string, flags []cli.Flag) {
	for _, f := range flags {
		d, ok := f.(cli.DocGenerationFlag)
		if !ok {
			continue
		}
		fmt.Fprintf(b, "complete -c blockrepl -n '%s' -l %s", when, f.Names()[0])
		if d.TakesValue() {
			b.WriteString(" -r")
		}
		fmt.Fprintf(b, " -d %s\n", fishQuote(strings.ReplaceAll(d.GetUsage(), "`", "")))
	}
}

func fishQuote(s string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(s) + "'"
}
