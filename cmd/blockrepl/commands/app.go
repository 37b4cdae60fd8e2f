package commands

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

// version, commit and date describe the program. Only Main sets them.
var version, commit, date = "0.0.0", "", ""

// Main runs the command that the process was started with, and exits. Its arguments are the values that the linker set
// at build time.
func Main(stampedVersion, stampedCommit, stampedDate string) {
	version = stampedVersion
	commit = stampedCommit
	date = stampedDate
	if info, ok := debug.ReadBuildInfo(); ok && commit == "" { // built without the Makefile, as by `go install`
		version, commit, date = builtFrom(info, version)
	}
	env := Env{Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr}
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		signal.Ignore(syscall.SIGHUP) // a reload must not kill the process before daemon.Run installs its handler
		env.threadsErr = prepareThreads()
	}
	signal.Ignore(syscall.SIGXFSZ) // exceeding the file size limit should be an error, not a crash
	os.Exit(Run(context.Background(), os.Args[min(1, len(os.Args)):], env))
}

// Env holds the standard streams and the network transport that one call of Run uses.
type Env struct {
	Stdin          io.Reader // nil: empty
	Stdout, Stderr io.Writer
	// Transport, if set, carries all requests for an admin address. A command that only asks servers then ignores
	// this host: its signals, devices and configuration file. Canceling the context stands for Ctrl-C.
	Transport func(client.Addr) http.RoundTripper

	threadsErr error // the result of prepareThreads, which only Main calls because it changes the whole process
}

// invocation is one call of Run. The commands find it in their context.
type invocation struct {
	Env
	line
}

type invocationKey struct{}

// invocationOf returns the invocation that Run stored in the context, or an empty one if the context does not come from
// Run.
func invocationOf(c *cli.Context) *invocation {
	if in, ok := c.Context.Value(invocationKey{}).(*invocation); ok {
		return in
	}
	return new(invocation)
}

// onThisHost reports whether the command may use the signals, devices and files of this host.
func onThisHost(c *cli.Context) bool { return invocationOf(c).Transport == nil }

// interruptible returns a context that Ctrl-C cancels.
func interruptible(c *cli.Context) (context.Context, context.CancelFunc) {
	if onThisHost(c) {
		return term.Interruptible(c.Context)
	}
	return context.WithCancel(c.Context)
}

// Run runs a command line, given without the program's name, and returns its exit status. Calls may overlap.
func Run(ctx context.Context, args []string, env Env) int {
	app := newApp(env.Stdout, env.Stderr)
	app.Reader = env.Stdin
	if env.Stdin == nil {
		app.Reader = strings.NewReader("")
	}
	args, completing := cutLast(args, completionFlag)
	in := &invocation{env, parseLine(app.Commands, args)}
	ctx = context.WithValue(ctx, invocationKey{}, in)
	switch {
	case completing:
		term.PrintLines(app.Writer, candidates(ctx, app, &in.line))
		return term.ExitOK
	case cmdline.ShowHelp(env.Stdout, app, in.words):
		return term.ExitOK
	}
	err := app.RunContext(ctx, append([]string{app.Name}, in.ordered()...))
	if slices.Equal(in.path, []string{"serve"}) {
		err = serveFailure(err)
	}
	return in.report(err)
}

// cutLast removes word from the end of words, and reports whether it was there.
func cutLast(words []string, word string) ([]string, bool) {
	if n := len(words); n > 0 && words[n-1] == word {
		return words[:n-1], true
	}
	return words, false
}

func newApp(stdout, stderr io.Writer) *cli.App {
	app := &cli.App{
		Name:      "blockrepl",
		Usage:     "a disk that outlives any one machine",
		UsageText: "blockrepl COMMAND [options] [arguments]",
		Description: cmdline.Indent(`Several servers each hold a full copy of a volume; a client attaches it over NBD.
Every completed write is on disk on every in-sync server.

Start here, as root. The first two lines keep running, so give each a terminal:
   blockrepl dev                                # three servers and a volume on this host
   modprobe nbd; blockrepl attach /dev/nbd0 vol0 127.0.0.1:10809 127.0.0.1:10819 127.0.0.1:10829
   mkfs.ext4 /dev/nbd0 && mount /dev/nbd0 /mnt
   kill -9 PID                                  # the master; the first line printed its PID
   touch /mnt/file && sync                      # another server has taken over

On hosts of your own:
   blockrepl setup                              # configures the servers
   blockrepl serve -c FILE                      # runs a server
   blockrepl status                             # shows how the servers are doing`),
		HideVersion:        true,
		HideHelp:           true, // cmdline.ShowHelp prints help; cli's own help flag is a global that every run writes
		HideHelpCommand:    true,
		Writer:             stdout,
		ErrWriter:          stderr,
		SliceFlagSeparator: ";",
		ExitErrHandler:     func(*cli.Context, error) {}, // Run reports the error
		OnUsageError:       usageError,
		Commands:           tree(),
		Action: func(c *cli.Context) error {
			if word := c.Args().First(); word != "" {
				return term.Usagef("unknown command %q%s; `blockrepl --help` lists them", word, guess(c.App.Commands, nil, word))
			}
			cmdline.ShowHelp(c.App.Writer, c.App, []string{"--help"})
			return nil
		},
	}
	walk(app.Commands, nil, func(_ []string, c *cli.Command) {
		c.OnUsageError = usageError
		if len(c.Flags) > 0 {
			c.Before = checkFlags
		}
		c.HideHelp = true
		c.HideHelpCommand = true
		c.Description = cmdline.Indent(c.Description)
	})
	return app
}

func usageError(c *cli.Context, err error, _ bool) error {
	l := &invocationOf(c).line
	name := strings.TrimSpace("blockrepl " + strings.Join(l.path, " "))
	if option, unknown := strings.CutPrefix(err.Error(), "flag provided but not defined: -"); unknown && len(option) > 1 {
		err = errors.New("flag provided but not defined: --" + option) // package flag drops a dash
	}
	return term.Usagef("%w%s; see `%s --help`", err, guessOption(l), name)
}
