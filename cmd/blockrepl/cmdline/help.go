package cmdline

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/template"

	"github.com/urfave/cli/v2"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
)

// AppHelp is the template of the program's help.
const AppHelp = `{{.Name}} - {{.Usage}}

USAGE:
   {{.UsageText}}

{{.Description}}

COMMANDS:{{range .VisibleCommands}}
   {{printf "%-11s" .Name}} {{.Usage}}{{with .VisibleCommands}}
                {{range .}} {{.Name}}{{end}}{{end}}{{end}}

   blockrepl COMMAND --help says more: what it does, defaults, cost, examples.

EXIT STATUS:
   0 done, 1 error, 2 wrong usage or configuration, 3 refused (the message says why),
   4 a volume is not healthy, 5 split brain, 6 the server does not answer
`

// CommandHelp is the template of a command's help.
const CommandHelp = `{{.HelpName}} - {{.Usage}}

USAGE:
   {{.UsageText}}

{{.Description}}{{if .VisibleCommands}}

COMMANDS:{{range .VisibleCommands}}
   {{printf "%-9s" .Name}} {{.Usage}}{{end}}{{end}}{{if .VisibleFlags}}

OPTIONS:
{{options .VisibleFlags}}{{end}}
`

// ShowHelp prints help if words request it, and reports whether they did. It does not validate other
// arguments or the environment, because users need help most when those are wrong.
func ShowHelp(w io.Writer, app *cli.App, words []string) bool {
	path, wanted := helpOf(app, words)
	switch {
	case !wanted:
		return false
	case len(path) == 0:
		printHelp(w, AppHelp, app)
		return true
	}
	c := *path[len(path)-1]
	c.HelpName = app.Name
	for _, p := range path {
		c.HelpName += " " + p.Name
	}
	c.Flags = append(slices.Clone(c.Flags), &cli.BoolFlag{Name: "help", Aliases: []string{"h"}, Usage: "show help"})
	printHelp(w, CommandHelp, &c)
	return true
}

// AsksForHelp reports whether word is a spelling of --help, or "help".
func AsksForHelp(word string) bool {
	return slices.Contains([]string{"--help", "-help", "-h", "--h", "help"}, word)
}

// helpOf detects --help anywhere before "--", or "help" in place of a command, and returns the path to the
// command in question. For an unknown command it returns false, so that the command is rejected.
func helpOf(app *cli.App, words []string) (path []*cli.Command, wanted bool) {
	commands := app.Commands
	for _, word := range words {
		switch {
		case word == "--":
			return path, wanted
		case AsksForHelp(word) && word != "help":
			wanted = true
			continue
		case strings.HasPrefix(word, "-") || len(commands) == 0:
			continue // an option, or an argument
		case word == "help":
			wanted = true
			continue
		}
		c := FindCommand(commands, word)
		if c == nil {
			return nil, false
		}
		path = append(path, c)
		commands = c.Subcommands
	}
	return path, wanted
}

// Indent indents non-empty lines by the help's margin of three columns.
func Indent(text string) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if line != "" {
			lines[i] = "   " + line
		}
	}
	return strings.Join(lines, "\n")
}

// printHelp renders the two templates above. The library's own printer pads
// every option to the longest one.
func printHelp(w io.Writer, text string, data any) {
	t := template.Must(template.New("help").Funcs(template.FuncMap{"options": optionsHelp}).Parse(text))
	if err := t.Execute(w, data); err != nil {
		fmt.Fprintln(w, err)
	}
}

// optionColumn is where an option's description begins.
const optionColumn = 24

// optionsHelp lists options, with the description next to a short one and below a long one.
func optionsHelp(flags []cli.Flag) string {
	var b strings.Builder
	for _, o := range OptionTexts(flags) {
		option := "   " + strings.Join(o.Names, ", ")
		if o.Value != "" {
			option += " " + o.Value
		}
		if len(option)+1 < optionColumn {
			fmt.Fprintf(&b, "%-*s", optionColumn, option)
		} else {
			fmt.Fprintf(&b, "%s\n%*s", option, optionColumn, "")
		}
		b.WriteString(o.Usage + "\n")
	}
	return strings.TrimSuffix(b.String(), "\n")
}

// OptionText describes an option for help and manual pages.
type OptionText struct {
	Names []string // with their dashes
	Value string   // the placeholder for its value; "" if it takes none
	Usage string   // includes the default and the environment variable
}

// OptionTexts describes the flags, in order.
func OptionTexts(flags []cli.Flag) (list []OptionText) {
	for _, f := range flags {
		d, ok := f.(cli.DocGenerationFlag)
		if !ok {
			continue
		}
		o := OptionText{}
		o.Value, o.Usage = flagValue(d.GetUsage())
		for _, n := range f.Names() {
			o.Names = append(o.Names, strings.Repeat("-", min(len(n), 2))+n)
		}
		if !d.TakesValue() {
			o.Value = ""
		}
		if dd, ok := f.(*DurationFlag); ok && dd.Value != 0 {
			o.Usage += fmt.Sprintf(" (default: %s)", units.Duration(dd.Value))
		} else if !ok && d.TakesValue() && d.GetDefaultText() != "" {
			o.Usage += fmt.Sprintf(" (default: %s)", strings.Trim(d.GetDefaultText(), `"`))
		}
		if vars := d.GetEnvVars(); len(vars) > 0 {
			o.Usage += fmt.Sprintf(" [$%s]", strings.Join(vars, ", $"))
		}
		list = append(list, o)
	}
	return list
}

// flagValue returns the back-quoted placeholder in an option's usage, and the usage without the back quotes. A
// placeholder that is followed by a tab is left out of the returned text.
func flagValue(usage string) (value, text string) {
	before, rest, ok := strings.Cut(usage, "`")
	value, after, closed := strings.Cut(rest, "`")
	if !ok || !closed {
		return "VALUE", usage
	}
	if rest, apart := strings.CutPrefix(after, "\t"); apart {
		return value, before + rest
	}
	return value, before + value + after
}
