package commands

import (
	"bytes"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

func TestEachCommandHasAManualPage(t *testing.T) {
	app := newApp(&bytes.Buffer{}, &bytes.Buffer{})
	pages, err := manPages(app)
	if err != nil {
		t.Fatal(err)
	}
	walk(app.Commands, []string{"blockrepl"}, func(words []string, c *cli.Command) {
		name := strings.Join(words, "-")
		page, ok := pages[name]
		if ok == c.Hidden {
			t.Errorf("%s has a page: %v", name, ok)
		}
		if c.Hidden {
			return
		}
		for _, want := range []string{".SH NAME\n", ".SH SYNOPSIS\n", ".SH DESCRIPTION\n", ".SH EXIT STATUS\n"} {
			if strings.Count(page, want) != 1 {
				t.Errorf("%s: want %q once:\n%s", name, want, page)
			}
		}
		if strings.Contains(c.Description, "EXAMPLES:") != strings.Contains(page, ".SH EXAMPLES\n") {
			t.Errorf("%s lacks the examples of its help:\n%s", name, page)
		}
	})
	if len(pages) < 20 {
		t.Errorf("%d pages, want one a command", len(pages))
	}
}

// Neither Markdown nor roff may alter the help text, because readers copy it into a shell.
func TestManualPagesRenderTheHelpVerbatim(t *testing.T) {
	if _, err := exec.LookPath("groff"); err != nil {
		t.Skip("needs groff")
	}
	app := newApp(&bytes.Buffer{}, &bytes.Buffer{})
	pages, err := manPages(app)
	if err != nil {
		t.Fatal(err)
	}
	walk(app.VisibleCommands(), []string{"blockrepl"}, func(words []string, c *cli.Command) {
		if c.Hidden {
			return
		}
		cmd := exec.CommandContext(t.Context(), "groff", "-man", "-K", "utf8", "-T", "utf8", "-ww", "-P-cbou")
		cmd.Stdin = strings.NewReader(pages[strings.Join(words, "-")])
		var errs bytes.Buffer
		cmd.Stderr = &errs
		out, err := cmd.Output()
		if err != nil || errs.Len() > 0 {
			t.Fatalf("%v: groff: %v: %s", words, err, &errs)
		}
		lines := strings.Split(c.UsageText+"\n"+c.Description, "\n")
		for _, o := range cmdline.OptionTexts(c.VisibleFlags()) {
			lines = append(lines, strings.Join(o.Names, ", ")+" "+o.Value+" "+o.Usage)
		}
		page := squeeze(string(out))
		for _, line := range lines {
			if want := strings.TrimSuffix(squeeze(line), ":"); !strings.Contains(page, want) {
				t.Errorf("%v: the page lacks %q", words, want)
			}
		}
		if aligned := "ca/ca-key.pem   "; slices.Equal(words[1:], []string{"cert", "create"}) && !bytes.Contains(out, []byte(aligned)) {
			t.Errorf("%v: the page lacks %q", words, aligned)
		}
	})
}
