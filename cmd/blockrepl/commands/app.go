package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/term"
	"github.com/urfave/cli/v2"
)

// version, commit and date describe the program. Main sets them.
var version, commit, date = "0.0.0", "", ""

// Main runs the command that the process was started with, and exits. Its arguments are what the linker stamped.
func Main(stampedVersion, stampedCommit, stampedDate string) {
	version, commit, date = stampedVersion, stampedCommit, stampedDate
	if info, ok := debug.ReadBuildInfo(); ok && commit == "" { // built without the Makefile, as by `go install`
		version, commit, date = builtFrom(info, version)
	}
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		signal.Ignore(syscall.SIGHUP) // a reload must not kill the process before daemon.Run installs its handler
		coarsenTimers()
	}
	signal.Ignore(syscall.SIGXFSZ) // exceeding the file size limit should be an error, not a crash
	os.Exit(run(context.Background(), os.Args, os.Stdout, os.Stderr))
}

// run is Main without the exit, so that tests can call it.
func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	app := newApp(stdout, stderr)
	if term.ShowHelp(stdout, app, args[min(1, len(args)):]) {
		return term.ExitOK
	}
	return report(stderr, app.RunContext(ctx, term.Permute(app, args)))
}

// newApp assembles the commands in the order that the help lists them.
func newApp(stdout, stderr io.Writer) *cli.App {
	app := &cli.App{
		Name:      "blockrepl",
		Usage:     "a disk that outlives any one machine",
		UsageText: "blockrepl COMMAND [options] [arguments]",
		Description: "Two to seven servers each hold a full copy of a volume; a client attaches it over\n" +
			"NBD. Every completed write is on disk on every in-sync server.\n\n" +
			"Start here:  blockrepl dev           three servers on this host, to try it\n" +
			"             blockrepl setup         servers on hosts of your own\n" +
			"             blockrepl serve -c FILE a server\n" +
			"             blockrepl status        how it is doing",
		Version:                version,
		HideVersion:            true,
		HideHelpCommand:        true,
		Writer:                 stdout,
		ErrWriter:              stderr,
		SliceFlagSeparator:     ";",
		UseShortOptionHandling: false,
		EnableBashCompletion:   true,
		Suggest:                true,
		ExitErrHandler:         func(*cli.Context, error) {}, // report prints and main exits
		Commands: []*cli.Command{
			setupCommand(), serveCommand(), checkCommand(), devCommand(), certCommand(), inviteCommand(), joinCommand(), serverCommand(), diskCommand(), retireCommand(),
			ofVolume(statusCommand()), ofVolume(eventsCommand()), ofVolume(promoteCommand()), ofVolume(forgetCommand()), ofVolume(resolveCommand()),
			volumeCommand(), ofVolume(resizeCommand()), ofVolume(setCommand()), memberCommand(), balanceCommand(), healCommand(), ofVolume(bookmarkCommand()), snapshotCommand(), ofVolume(diffCommand()), ofVolume(rollbackCommand()), ofVolume(initCommand()), ofVolume(verifyCommand()),
			archiveCommand(), ofVolume(restoreCommand()),
			journalCommand(), attachCommand(), detachCommand(), dockerCommand(),
			reportCommand(), versionCommand(), completionCommand(), manCommand(),
		},
	}
	app.Description = term.Indent(app.Description)
	app.CustomAppHelpTemplate = term.AppHelp
	app.Action = func(c *cli.Context) error {
		if name := c.Args().First(); name != "" {
			return term.Usagef("unknown command %q%s; `blockrepl --help` lists them", name, term.DidYouMean(name, commandNames(app)))
		}
		return cli.ShowAppHelp(c)
	}
	app.OnUsageError = usageError
	for _, c := range app.Commands {
		prepare(c)
	}
	return app
}

// prepare applies the common settings to a command and its subcommands.
func prepare(c *cli.Command) {
	c.OnUsageError = usageError
	c.HideHelpCommand = true
	c.CustomHelpTemplate = term.CommandHelp
	c.Description = term.Indent(c.Description)
	for _, sub := range c.Subcommands {
		prepare(sub)
	}
}

func usageError(c *cli.Context, err error, _ bool) error {
	name := "blockrepl"
	if c != nil && c.Command != nil && c.Command.HelpName != "" {
		name = c.Command.HelpName
	}
	err = term.Usagef("%w; see `%s --help`", err, name)
	if name == "blockrepl serve" {
		return serveFailure(err)
	}
	return err
}

func commandNames(app *cli.App) []string {
	var names []string
	for _, c := range app.Commands {
		names = append(names, c.Name)
	}
	return names
}

// report prints err and returns the exit status.
func report(w io.Writer, err error) int {
	if err == nil {
		return term.ExitOK
	}
	var quiet term.QuietExit
	if errors.As(err, &quiet) {
		return int(quiet)
	}
	f := asFailure(err)
	for _, line := range f.Lines() {
		fmt.Fprintln(w, "blockrepl: "+line)
	}
	return f.Code
}
