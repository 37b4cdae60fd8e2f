package commands

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// Comes from: the commands' help texts. Does: converts them to Markdown, which urfave/cli renders as one
// manual page per command. Goes to: `make install` and the packages.

func init() { register("", 270, manCommand) }

func manCommand() *cli.Command {
	return &cli.Command{
		Name:      "man",
		Usage:     "write the manual pages",
		UsageText: "blockrepl man DIR",
		Hidden:    true, // for packagers
		Description: `Writes blockrepl.1 and a page for each command, as blockrepl-serve.1, into DIR.
Packages and "make install" bring them: man blockrepl, man blockrepl-serve.

EXAMPLES:
   blockrepl man /usr/local/share/man/man1

EXIT STATUS:
   0 done   1 an error   2 wrong usage`,
		Action: localAction(exactly("DIR"), man),
	}
}

func man(c *cli.Context) error {
	dir := c.Args().First()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("man: %w", err)
	}
	pages, err := manPages(c.App)
	if err != nil {
		return fmt.Errorf("man: %w", err)
	}
	for name, text := range pages {
		if err := os.WriteFile(filepath.Join(dir, name+".1"), []byte(text), 0o644); err != nil {
			return fmt.Errorf("man: %w", err)
		}
	}
	return nil
}

// manPages returns the pages of the program and of each visible command, keyed by names such as
// "blockrepl-journal-show".
func manPages(app *cli.App) (map[string]string, error) {
	pages := map[string]string{}
	exits := cmdline.AppHelp[strings.Index(cmdline.AppHelp, "\nEXIT STATUS:"):]
	top := &cli.Command{Usage: app.Usage, UsageText: app.UsageText, Description: app.Description + "\n" + cmdline.Indent(exits), Subcommands: app.Commands}
	return pages, addManPages(pages, app.Name, top, "The examples in /usr/share/doc/blockrepl or /usr/local/share/doc/blockrepl")
}

// Replace urfave/cli's Markdown template, because it drops the commands' descriptions, which hold the examples and exit
// statuses.
func init() { cli.MarkdownDocTemplate = "{{.App.Description}}" }

// literalASCII stops roff from hyphenating or typesetting text that readers copy into a shell.
const literalASCII = ".ad l\n.nr HY 0\n.nh\n.cflags 0 -\n.char - \\-\n.char ' \\(aq\n.char ` \\(ga\n.char ^ \\(ha\n.char ~ \\(ti\n"

// addManPages renders the pages of c and its subcommands.
func addManPages(pages map[string]string, name string, c *cli.Command, seeAlso string) error {
	var b strings.Builder
	fmt.Fprintf(&b, "# %s 1 %q %q\n\n# NAME\n\n%s - %s\n\n# SYNOPSIS\n\n", strings.ToUpper(name), date, "blockrepl "+version, name, c.Usage)
	for line := range strings.Lines(c.UsageText) {
		fmt.Fprintf(&b, "    %s\n", strings.TrimSpace(line))
	}
	description, sections, _ := strings.Cut(helpMarkdown(c.Description), "\n# ")
	b.WriteString("\n# DESCRIPTION\n\n" + description)
	for i, sub := range c.VisibleCommands() {
		if i == 0 {
			b.WriteString("\n# COMMANDS\n")
		}
		fmt.Fprintf(&b, "\n**%s**\n: %s; see **%s-%[1]s**(1)\n", sub.Name, sub.Usage, name)
		if err := addManPages(pages, name+"-"+sub.Name, sub, "**"+name+"**(1)"); err != nil {
			return err
		}
	}
	for i, o := range cmdline.OptionTexts(c.VisibleFlags()) {
		if i == 0 {
			b.WriteString("\n# OPTIONS\n")
		}
		fmt.Fprintf(&b, "\n**%s** %s\n: %s\n", strings.Join(o.Names, ", "), o.Value, escapeMarkdown(o.Usage))
	}
	fmt.Fprintf(&b, "\n# %s\n# SEE ALSO\n\n%s\n", sections, seeAlso)
	page, err := (&cli.App{Description: b.String()}).ToMan()
	pages[name] = strings.Replace(page, ".SH NAME", literalASCII+".SH NAME", 1)
	return err
}

var (
	helpHeading  = regexp.MustCompile(`^[A-Z][A-Z ]+:$`)
	preformatted = regexp.MustCompile(`^ |\S {2,}\S`) // indented or aligned
	markup       = regexp.MustCompile("[\\\\`*_\\[<&~#]")
)

func escapeMarkdown(text string) string { return markup.ReplaceAllString(text, `\$0`) }

// helpMarkdown converts a command's indented description to Markdown.
func helpMarkdown(text string) string {
	var b strings.Builder
	inCode := false
	for line := range strings.SplitSeq(text, "\n") {
		line = strings.TrimPrefix(line, "   ")
		if code := preformatted.MatchString(line); code != inCode {
			b.WriteString("\n")
			inCode = code
		}
		switch {
		case inCode:
			b.WriteString("    " + line + "\n")
		case helpHeading.MatchString(line):
			b.WriteString("\n# " + strings.TrimSuffix(line, ":") + "\n")
		default:
			b.WriteString(escapeMarkdown(line) + "\n")
		}
	}
	return b.String()
}
