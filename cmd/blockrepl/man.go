package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

// Comes from: the commands' help texts. Does: sets them as manual pages, one a command. Goes
// to: `make install` and the packages.

func manCommand() *cli.Command {
	return &cli.Command{
		Name:      "man",
		Usage:     "write the manual pages",
		UsageText: "blockrepl man DIR",
		Hidden:    true, // for who makes a package
		Description: `Writes blockrepl.1 and a page for each command, as blockrepl-serve.1, into DIR.
Packages and "make install" bring them: man blockrepl, man blockrepl-serve.

EXAMPLES:
   blockrepl man /usr/local/share/man/man1

EXIT STATUS:
   0 done   1 an error   2 wrong usage`,
		Action: man,
	}
}

func man(c *cli.Context) error {
	if err := term.CheckArgs(c, 1, 1, "DIR"); err != nil {
		return err
	}
	dir := c.Args().First()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("man: %w", err)
	}
	for name, text := range manPages(c.App) {
		if err := os.WriteFile(filepath.Join(dir, name+".1"), []byte(text), 0o644); err != nil {
			return fmt.Errorf("man: %w", err)
		}
	}
	return nil
}

// manPages gives the page of the program and of each command, by its name.
func manPages(app *cli.App) map[string]string {
	pages := map[string]string{}
	top := manPage{name: app.Name, about: app.Usage, usage: app.UsageText, text: app.Description + "\n" + term.Indent(term.AppHelp[strings.Index(term.AppHelp, "\nEXIT STATUS:"):])}
	top.commands(app.Commands, pages)
	pages[app.Name] = top.String()
	return pages
}

// manPage is what a page is made of.
type manPage struct {
	name  string // as blockrepl-journal-show
	about string
	usage string
	text  string // indented, with headings of its own
	flags []cli.Flag
	subs  []*cli.Command
}

// commands lists those below the page's, and makes their pages.
func (p *manPage) commands(list []*cli.Command, pages map[string]string) {
	for _, c := range list {
		if c.Hidden {
			continue
		}
		p.subs = append(p.subs, c)
		sub := manPage{name: p.name + "-" + c.Name, about: c.Usage, usage: c.UsageText, text: c.Description, flags: c.Flags}
		sub.commands(c.Subcommands, pages)
		pages[sub.name] = sub.String()
	}
}

// String is the page in the macros of man(7).
func (p *manPage) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, ".TH %s 1 %q %q\n.ad l\n.nh\n", strings.ToUpper(roff(p.name)), date, "blockrepl "+version)
	fmt.Fprintf(&b, ".SH NAME\n%s \\- %s\n", roff(p.name), roff(p.about))
	b.WriteString(".SH SYNOPSIS\n.nf\n")
	for line := range strings.Lines(p.usage) {
		b.WriteString(roff(strings.TrimSpace(line)) + "\n")
	}
	b.WriteString(".fi\n.SH DESCRIPTION\n")
	text, rest := p.text, ""
	if i := manHeading.FindStringIndex(text); i != nil { // options stand before examples and exit status
		text, rest = text[:i[0]], text[i[0]:]
	}
	b.WriteString(roffText(text))
	if len(p.subs) > 0 {
		b.WriteString(".SH COMMANDS\n")
		for _, c := range p.subs {
			fmt.Fprintf(&b, ".TP\n.B %s\n%s; see\n.BR %s (1)\n", roff(c.Name), roff(c.Usage), roff(p.name+"-"+c.Name))
		}
	}
	if len(p.flags) > 0 {
		b.WriteString(".SH OPTIONS\n")
		for _, o := range term.OptionTexts(p.flags) {
			fmt.Fprintf(&b, ".TP\n\\fB%s\\fP", roff(strings.Join(o.Names, ", ")))
			if o.Value != "" {
				fmt.Fprintf(&b, " \\fI%s\\fP", roff(o.Value))
			}
			b.WriteString("\n" + roff(o.Usage) + "\n")
		}
	}
	b.WriteString(roffText(rest))
	b.WriteString(".SH SEE ALSO\n")
	if i := strings.LastIndex(p.name, "-"); i > 0 {
		fmt.Fprintf(&b, ".BR %s (1)\n", roff(p.name[:i]))
	} else {
		b.WriteString("The examples in /usr/share/doc/blockrepl or /usr/local/share/doc/blockrepl\n")
	}
	return b.String()
}

var (
	// manHeading begins a section of a help text, as "   EXIT STATUS:".
	manHeading = regexp.MustCompile(`(?m)^ *([A-Z][A-Z ]+):$`)
	aligned    = regexp.MustCompile(`\S {2,}\S`)
)

// roffText sets a help text: paragraphs are filled, what is indented or aligned stays as it is.
func roffText(text string) string {
	var b strings.Builder
	lines := strings.Split(strings.ReplaceAll("\n"+text, "\n   ", "\n"), "\n") // without the help's margin
	kept := false
	keep := func(want bool) {
		if want != kept {
			b.WriteString(cmp.Or(map[bool]string{true: ".nf\n"}[want], ".fi\n"))
		}
		kept = want
	}
	for i, line := range lines {
		switch m := manHeading.FindStringSubmatch(line); {
		case m != nil:
			keep(false)
			b.WriteString(".SH " + m[1] + "\n")
		case line == "":
			// Space between paragraphs; none before a heading, and none at an end.
			next := slices.IndexFunc(lines[i:], func(l string) bool { return l != "" })
			if b.Len() > 0 && next > 0 && !manHeading.MatchString(lines[i+next]) {
				keep(false)
				b.WriteString(".PP\n")
			}
		default:
			keep(strings.HasPrefix(line, " ") || aligned.MatchString(line))
			b.WriteString(roff(line) + "\n")
		}
	}
	keep(false)
	return b.String()
}

// What the formatter would take for its own, or set as a typographer does: what stands there is
// copied into shells.
var roffEscapes = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, "^", `\(ha`, "~", `\(ti`)

func roff(line string) string {
	line = roffEscapes.Replace(line)
	if strings.HasPrefix(line, ".") {
		return `\&` + line
	}
	return line
}
