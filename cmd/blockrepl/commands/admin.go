package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/BurntSushi/toml"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/urfave/cli/v2"
)

// adminFlags returns the flags shared by all commands that contact a running server.
func adminFlags(more ...cli.Flag) []cli.Flag {
	return append([]cli.Flag{
		&cli.StringFlag{Name: "admin", Aliases: []string{"a"}, EnvVars: config.Env("ADMIN"),
			Usage: "ask the server at `ADDR`, host:port or unix:/path (default: the config's, else 127.0.0.1:10811)"},
		hostFlag(), certificatesFlag(),
		&cli.StringFlag{Name: "server", Usage: "pass the command on to server `ID`, and print that server's answer"},
		config.FileFlag(),
		&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "timeout", Value: 30 * time.Second, Usage: "give up after `TIME`"}},
		jsonFlag(),
	}, more...)
}

func hostFlag() cli.Flag {
	return &cli.StringFlag{Name: "host", EnvVars: config.Env("HOST"),
		Usage: "ask the server on another host, at `HOST` or HOST:PORT, by certificate (see `blockrepl cert create --for-admin`)"}
}

func certificatesFlag() cli.Flag {
	return &cli.StringFlag{Name: "certificates", EnvVars: config.Env("CERTIFICATES"),
		Usage: "`DIR` with the certificate for --host (default: the config's, else ~/.config/blockrepl)"}
}

// unknownOutcomeHint is the hint for a command that was sent but not answered.
const unknownOutcomeHint = "the outcome is unknown: the command may still be carried out; to find out: blockrepl status, and the server's log"

// noAnswer converts a connection error or timeout into a failure with a hint.
func noAnswer(e *client.NoAnswerError) *term.Failure {
	switch {
	case errors.Is(e.Err, context.DeadlineExceeded) && e.Command:
		return &term.Failure{Code: term.ExitUnreachable, Err: fmt.Errorf("no answer from %s in time", e.Addr), Next: unknownOutcomeHint + "; --timeout gives a command more time"}
	case errors.Is(e.Err, context.DeadlineExceeded):
		return &term.Failure{Code: term.ExitUnreachable, Err: fmt.Errorf("no answer from %s in time", e.Addr), Next: "look at the server's log, or give the command more time with --timeout"}
	case errors.Is(e.Err, context.Canceled) && e.Command:
		return &term.Failure{Code: term.ExitError, Err: errors.New("interrupted"), Next: unknownOutcomeHint}
	case errors.Is(e.Err, context.Canceled):
		return &term.Failure{Code: term.ExitError, Err: e.Err}
	case e.OutcomeUnknown():
		return &term.Failure{Code: term.ExitUnreachable, Err: e, Next: cmp.Or(e.Next, unknownOutcomeHint)}
	case errors.Is(e.Err, os.ErrPermission):
		return &term.Failure{Code: term.ExitUnreachable, Err: e, Next: "run as root or as the server's user"}
	}
	if next := config.SetupHint(); next != "" && e.Next == "" && e.Addr == client.DefaultAddr {
		return &term.Failure{Code: term.ExitUnreachable, Err: e, Next: next + "; name a server elsewhere with --host or --admin"}
	}
	return &term.Failure{Code: term.ExitUnreachable, Err: e, Next: cmp.Or(e.Next, "is `blockrepl serve` running there? name another with --admin")}
}

// refusal converts a server's error into a failure with the matching exit status.
func refusal(e *client.CommandError) *term.Failure {
	statuses := map[string]int{client.CodeRefused: term.ExitRefused, client.CodeSplitBrain: term.ExitSplitBrain, client.CodeBadRequest: term.ExitUsage}
	f := &term.Failure{Code: cmp.Or(statuses[e.Code], term.ExitError), Err: errors.New(e.Text), Next: e.Next}
	if e.NoServer {
		f.Code = term.ExitUnreachable
	}
	return f
}

// carryOut sends request q about one volume by ask, a method of client.Client, and prints the report as JSON or with
// show. It returns the report for a command whose exit status depends on it. Ctrl-C cancels the request.
func carryOut[Request, Report any](c *cli.Context, ask func(context.Context, string, Request) (Report, error), volume string, q Request, show func(io.Writer, *Report)) (*Report, error) {
	ctx, cancel := untilTimeout(c)
	defer cancel()
	r, err := ask(ctx, volume, q)
	if err != nil {
		printOutcome(c, err)
		return nil, err
	}
	return &r, output(c, &r, func(w io.Writer) { show(w, &r) })
}

// command is carryOut for a command that is done once its report is printed.
func command[Request, Report any](c *cli.Context, ask func(context.Context, string, Request) (Report, error), volume string, q Request, show func(io.Writer, *Report)) error {
	_, err := carryOut(c, ask, volume, q, show)
	return err
}

// clusterCommand is command for a request that names no volume.
func clusterCommand[Request, Report any](c *cli.Context, ask func(context.Context, Request) (Report, error), q Request, show func(io.Writer, *Report)) error {
	return command(c, func(ctx context.Context, _ string, q Request) (Report, error) { return ask(ctx, q) }, "", q, show)
}

// printOutcome prints err as JSON on standard output, if --json is set and the failed command may have changed
// something. A script needs the error's code to recognize this case, because a failure without effect has the same exit
// status.
func printOutcome(c *cli.Context, err error) {
	var out client.CommandError
	if e, ok := errors.AsType[*client.CommandError](err); ok {
		out = *e
	} else if lacksAnswer(err) {
		f := asFailure(err)
		out = client.CommandError{Text: f.Err.Error(), Next: f.Next, Code: client.CodeTimeout}
	}
	if (out.Code == client.CodeTimeout || out.Code == client.CodeIncomplete) && c.Bool("json") {
		_ = term.PrintJSON(c.App.Writer, out) // stderr gets the error too
	}
}

// withTimeout changes the default of --timeout for a long-running command.
func withTimeout(flags []cli.Flag, d time.Duration) []cli.Flag {
	for _, f := range flags {
		if t, ok := f.(*cmdline.DurationFlag); ok && t.Name == "timeout" {
			t.Value = d
		}
	}
	return flags
}

// without removes the named flags, for a command that cannot obey them.
func without(flags []cli.Flag, names ...string) []cli.Flag {
	return slices.DeleteFunc(flags, func(f cli.Flag) bool { return slices.Contains(names, f.Names()[0]) })
}

// asFailure is like term.AsFailure, but also translates the errors of package client.
func asFailure(err error) *term.Failure {
	if f, ok := errors.AsType[*term.Failure](err); ok {
		return f
	}
	if e, ok := errors.AsType[*client.NoAnswerError](err); ok {
		return noAnswer(e)
	}
	if e, ok := errors.AsType[*client.CommandError](err); ok {
		return refusal(e)
	}
	return &term.Failure{Code: term.ExitError, Err: err}
}

// noVolume returns the error that subject, a server or cluster, has no such volume. The error lists the names of the
// volumes that exist.
func noVolume(subject, volume string, names []string) error {
	slices.SortFunc(names, client.ByNumber)
	next := "it has " + cmp.Or(units.Some(slices.Compact(names), 12), "none yet")
	return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("%s has no volume %q%s", subject, volume, term.DidYouMean(volume, names)), Next: next}
}

// target is the server that a command contacts: locally at Admin, or with a certificate at Host. Either may list several
// servers.
type target struct {
	Admin        client.Addr `toml:"admin"`
	Host         string      `toml:"host"`
	Certificates string      `toml:"certificates"`

	unnamed   bool // nothing names a server, so Admin is the default address
	onlyFirst bool // no other server may stand in for the first
}

// newAdmin returns a client for the command's target server.
func newAdmin(c *cli.Context) (*client.Client, error) {
	w, err := targetOf(c)
	if err != nil {
		return nil, err
	}
	w.onlyFirst = needsFirstServer(c)
	a, err := w.client(invocationOf(c).Transport)
	if err != nil {
		return nil, err
	}
	a.Server = c.String("server")
	a.OnBehalfOf = os.Getenv(config.EnvPrefix + "ON_BEHALF_OF")
	a.Passed = func(server string) {
		fmt.Fprintf(term.Remarks(c.App.ErrWriter), "blockrepl: server %s carried it out\n", server)
	}
	return a, nil
}

// targetOf resolves the target from flags, then the environment, then the configuration file.
func targetOf(c *cli.Context) (w target, err error) {
	w = target{Admin: client.Addr(c.String("admin")), Host: c.String("host"), Certificates: c.String("certificates")}
	typed := func(option, value string) bool {
		return value != "" && value != os.Getenv(config.EnvPrefix+strings.ToUpper(option))
	}
	switch {
	case typed("admin", string(w.Admin)) && typed("host", w.Host):
		return w, term.Usagef("--admin and --host: name one server")
	case typed("admin", string(w.Admin)):
		w.Host = ""
	case w.Host != "":
		w.Admin = ""
	}
	if !onThisHost(c) {
		return w, nil
	}
	hostNamed := w.Host != ""
	w, err = w.completedFrom(c.String("config"))
	if err == nil && !hostNamed {
		w.unnamed = w.Admin == "" && w.Host == ""
		w.Admin = cmp.Or(w.Admin, client.DefaultAddr)
	}
	return w, err
}

// completedFrom returns w with what it lacks, as far as the configuration file at path has that.
func (w target) completedFrom(path string) (target, error) {
	if w.Admin != "" || w.Host != "" && w.Certificates != "" {
		return w, nil
	}
	configured, err := configuredTarget(path)
	if err != nil {
		return w, err
	}
	w.Certificates = cmp.Or(w.Certificates, configured.Certificates)
	if w.Host == "" {
		w.Admin = configured.Admin
		w.Host = configured.Host
	}
	return w, nil
}

func (w *target) client(transport func(client.Addr) http.RoundTripper) (*client.Client, error) {
	if transport != nil {
		addr := cmp.Or(w.Admin, client.Addr(w.Host), client.DefaultAddr)
		return client.NewWithTransport(addr, transport(addr)), nil
	}
	var all []*client.Client
	for _, server := range splitServers(cmp.Or(w.Host, string(w.Admin))) {
		a, err := w.clientOf(server)
		if err != nil {
			return nil, err
		}
		all = append(all, a)
	}
	if w.unnamed && config.SetupHint() != "" {
		all = append(all, otherDevServers()...)
	}
	if w.onlyFirst {
		return all[0], nil
	}
	return client.FirstOf(all[0], all[1:]...), nil
}

// clientOf returns a client for one of the target's servers.
func (w *target) clientOf(server string) (*client.Client, error) {
	if w.Host == "" {
		if err := client.Addr(server).Check(); err != nil {
			return nil, term.Usagef("--admin: %w", err)
		}
		return client.New(client.Addr(server)), nil
	}
	addr, err := config.RemoteAddr(server)
	if err != nil {
		return nil, term.Usagef("--host: %w", err)
	}
	dir, err := w.certificateDir()
	if err != nil {
		return nil, err
	}
	a, err := client.NewRemote(addr, dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, term.Usagef("--host: there is no certificate in %s: make one with `%v` where the CA is, and name its directory with --certificates",
			dir, finding.Run("cert create", "--for-admin", "NAME"))
	} else if err != nil {
		return nil, term.Usagef("--host: %w", err)
	}
	return a, nil
}

// certificateDir returns the directory of the user's certificate.
func (w *target) certificateDir() (string, error) {
	if w.Certificates != "" {
		return w.Certificates, nil
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", term.Usagef("--host: name the directory with your certificate, --certificates DIR: %w", err)
	}
	return filepath.Join(dir, "blockrepl"), nil
}

// configuredTarget reads from the configuration file at path which server to contact. It decodes only the keys it
// needs, so that an unrelated mistake in the file does not block `status`. An explicitly named file must be readable,
// because falling back to the default could send the command to the wrong server.
func configuredTarget(path string) (w target, err error) {
	named := path != ""
	text, err := config.ReadText(cmp.Or(path, config.DefaultFile))
	if err != nil && !named {
		return w, nil
	}
	if err == nil {
		_, err = toml.Decode(text, &w)
	}
	if err != nil {
		next := "name the server to ask with --admin"
		if bare := config.SetupHint(); bare != "" && errors.Is(err, fs.ErrNotExist) {
			next += "; " + bare
		}
		return w, term.Usagef("config %s: %w; %s", cmp.Or(path, config.DefaultFile), err, next)
	}
	return w, nil
}

// atServer returns a copy of a that sends its requests to the given server, for the volume with the given uuid. A
// command is forwarded to the volume's master only if server is "".
func atServer(a *client.Client, server, uuid string) *client.Client {
	a = a.ByID(uuid)
	a.Server = server
	return a
}
