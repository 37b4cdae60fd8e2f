package commands

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/urfave/cli/v2"
)

func exitStatusOf(err error) string {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return strconv.Itoa(exit.ExitCode())
	}
	return err.Error()
}

// runHere runs the program in this process.
func runHere(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = run(t.Context(), append([]string{"blockrepl"}, args...), &out, &errs)
	return code, out.String(), errs.String()
}

// usageStatus is the exit status of wrong usage: of serve not 2, with which a crash ends.
func usageStatus(c *cli.Command) int {
	if strings.HasPrefix(c.UsageText, "blockrepl serve ") {
		return term.ExitConfig
	}
	return term.ExitUsage
}

// run is Run with the program's name, and without input.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	return Run(ctx, args[1:], Env{Stdout: stdout, Stderr: stderr})
}

func TestEveryCommandHasADescriptionAndExitStatus(t *testing.T) {
	app := newApp(&bytes.Buffer{}, &bytes.Buffer{})
	count := 0
	walk(app.Commands, nil, func(words []string, c *cli.Command) {
		count++
		code, out, errs := runHere(t, append(words, "--help")...)
		if code != 0 || errs != "" {
			t.Errorf("%v --help: exit %d, stderr %q", words, code, errs)
		}
		for _, want := range []string{"USAGE:\n   blockrepl " + strings.Join(words, " "), "EXIT STATUS:"} {
			if !strings.Contains(out, want) {
				t.Errorf("%v --help lacks %q:\n%s", words, want, out)
			}
		}
		if strings.Contains(out, ") (default: ") {
			t.Errorf("%v --help gives an option two defaults:\n%s", words, out)
		}
		if c.Usage == "" || len(c.Usage) > 66 {
			t.Errorf("%v: usage %q: want one short line", words, c.Usage)
		}
		for i, line := range strings.Split(c.Description, "\n") {
			if len(line) > 100 || strings.HasSuffix(line, " ") {
				t.Errorf("%v --help: line %d of the description is longer than 100 or ends with a space: %q", words, i, line)
			}
		}
		for _, f := range c.Flags {
			d, ok := f.(cli.DocGenerationFlag)
			if !ok || d.GetUsage() == "" {
				t.Errorf("%v: option %v has no description", words, f.Names())
			}
		}
	})
	if count < 10 {
		t.Errorf("looked at %d commands, want all", count)
	}
}

func TestHelpFlagWorksInAnyPosition(t *testing.T) {
	t.Setenv("BLOCKREPL_PEER_TIMEOUT", "2") // refused; the message names the help
	walk(newApp(&bytes.Buffer{}, &bytes.Buffer{}).Commands, nil, func(words []string, c *cli.Command) {
		_, want, _ := runHere(t, append(slices.Clone(words), "--help")...)
		line := strings.Join(words, " ")
		lines := []string{"--help " + line, "help " + line, line + " -h", line + " --no-such-option --help", line + " --admin --help"}
		if len(c.Subcommands) == 0 {
			lines = append(lines, line+" vol0 --help", line+" list b --help --json", line+" --admin x:1 help -h c", "help "+line+" vol0")
		}
		if rest := strings.Join(words[1:], " "); rest != "" {
			lines = append(lines, words[0]+" --help "+rest, words[0]+" help "+rest)
		}
		for _, line := range lines {
			if code, out, errs := runHere(t, strings.Fields(line)...); code != 0 || errs != "" || out != want || !strings.HasPrefix(out, "blockrepl "+strings.Join(words, " ")+" - ") {
				t.Errorf("%s: exit %d, stderr %q, stdout %.80q, want the help of %v", line, code, errs, out, words)
			}
		}
	})
	for _, line := range []string{"frob --help", "help frob", "volume frob --help"} {
		if code, out, errs := runHere(t, strings.Fields(line)...); code != term.ExitUsage || out != "" || !strings.Contains(errs, `command "frob"`) {
			t.Errorf("%s: exit %d, stdout %q, stderr %q, want the unknown command refused", line, code, out, errs)
		}
	}
	if code, _, errs := runHere(t, "volume", "promote", "--admin", "unix:"+filepath.Join(t.TempDir(), "none"), "--", "--help"); code == 0 || strings.Contains(errs, "USAGE") {
		t.Errorf("an argument after -- is taken for an option: exit %d, %q", code, errs)
	}
}

func TestEveryCommandRefusesAnUnknownOptionInOneLine(t *testing.T) {
	app := newApp(&bytes.Buffer{}, &bytes.Buffer{})
	walk(app.Commands, nil, func(words []string, c *cli.Command) {
		if len(c.Subcommands) > 0 {
			return
		}
		code, out, errs := runHere(t, append(words, "--no-such-option")...)
		if code != usageStatus(c) || out != "" || strings.Count(errs, "\n") != 1 || !strings.Contains(errs, "--help") {
			t.Errorf("%v --no-such-option: exit %d, stdout %q, stderr %q", words, code, out, errs)
		}
	})
}

func TestOptionsMayFollowArguments(t *testing.T) {
	app := newApp(&bytes.Buffer{}, &bytes.Buffer{})
	tests := []struct{ in, want string }{
		{"volume promote vol0 --dry-run", "volume promote --dry-run -- vol0"},
		{"volume promote vol0 --admin x:1 -n", "volume promote --admin x:1 -n -- vol0"},
		{"volume promote --admin=x:1 vol0", "volume promote --admin=x:1 -- vol0"},
		{"volume member exclude vol0 c --admin x:1", "volume member exclude --admin x:1 -- vol0 c"},
		{"volume member exclude -- vol0 --admin", "volume member exclude vol0 --admin"},
		{"volume promote vol0 --dry-run --admin", "volume promote --dry-run --admin"}, // whose value is missing, and must not be found after it
		{"status", "status"},
		{"status --watch", "status --watch"},
		{"--help", "--help"},
	}
	for _, tt := range tests {
		got := strings.Join(append([]string{app.Name}, new(parseLine(app.Commands, strings.Fields(tt.in))).ordered()...), " ")
		if got != "blockrepl "+tt.want {
			t.Errorf("permute %q = %q, want %q", tt.in, got, "blockrepl "+tt.want)
		}
	}
}
