package commands

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin/web"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/daemon"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/localpage"
	"github.com/urfave/cli/v2"
)

func init() {
	//fleet:skip web: it opens a real socket, and its buttons send the requests of other commands
	register("", 100, webCommand)
}

func webCommand() *cli.Command {
	return &cli.Command{
		Name:      "web",
		Usage:     "show the cluster in a browser, with buttons for your role",
		UsageText: "blockrepl web [--host HOST] [options]",
		Description: `Serves the cluster's web page on this host's loopback, and prints a link to it. The link works
once, and only for your user. The browser that has opened it keeps the session until this command
ends. For another browser, start the command again.

With --host the page has the rights of your certificate: it shows only your projects, and offers
only the commands that your role may run. Without --host it asks this host's server, as an admin.
With several servers, as in --host host-a,host-b, the page continues through the next one. While
none answers, the page says so and keeps trying. --timeout bounds each try.

Ctrl-C ends the command. If a button's command is still running then, it is interrupted as it
would be on the command line, and the exit status is 1. A restore continues on the servers.

EXAMPLES:
   blockrepl web --host host-a
   blockrepl web --host host-a --certificates ~/operator-eve --local-port 8080

EXIT STATUS:
   0 ended by a signal   1 an error   2 wrong usage, or the certificate has expired
   3 the server refuses the certificate   6 the server does not answer`,
		Flags:  append(without(adminFlags(), "json", "server"), &cli.IntFlag{Name: "local-port", Usage: "serve the page at `PORT` of 127.0.0.1", DefaultText: "a free port"}),
		Action: adminAction(noArguments, serveWeb),
	}
}

func serveWeb(c *cli.Context, a *client.Client) error {
	port := c.Int("local-port")
	if port < 0 || port > math.MaxUint16 {
		return term.Usagef("--local-port %d: want 1 to %d", port, math.MaxUint16)
	}
	remote, err := remoteOf(c, a)
	if err != nil {
		return err
	}
	ctx, stop := interruptible(c)
	defer stop()
	status, err := remote.Poll(ctx)
	if err != nil {
		return err
	}
	pages := web.NewRemote(remote)
	server, err := localpage.Listen(uint16(port), pages)
	if err != nil {
		return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("web: %w", err), Next: "choose another --local-port, or leave it out"}
	}
	if server.NoUserCheck != nil {
		warn(c.App.ErrWriter, fmt.Sprintf("another user who learns the link before you open it can use it, because the port cannot check users: %v", server.NoUserCheck))
	}
	fmt.Fprintf(c.App.Writer, "Open cluster %s as %s. The link works once, and Ctrl-C ends the page.\n%s\n",
		status.Cluster, strings.TrimSpace(string(remote.Identity.Role)+" "+remote.Identity.Name), server.Link())
	if err := server.Serve(ctx); err != nil {
		return err
	}
	if running := pages.Running(); len(running) > 0 {
		return &term.Failure{Code: term.ExitError, Err: errors.New("web: interrupted during: " + strings.Join(running, "; ")), Next: unknownOutcomeHint}
	}
	return nil
}

// remoteOf returns who the user is, and how the page reaches the server.
func remoteOf(c *cli.Context, a *client.Client) (r web.Remote, err error) {
	w, err := targetOf(c)
	if err != nil {
		return r, err
	}
	a.Passed = nil
	r = web.Remote{Client: a, Identity: access.Identity{Role: access.Admin}, Flags: []string{"--admin", cmp.Or(string(w.Admin), string(a.Addr()))}}
	if w.unnamed {
		r.Flags = nil
	}
	var cert *x509.Certificate
	if w.Host != "" {
		dir, err := w.certificateDir()
		if err != nil {
			return r, err
		}
		conf, err := client.LoadTLS(dir)
		if err != nil {
			return r, err
		}
		cert = conf.Certificates[0].Leaf
		r.Identity = daemon.IdentityOf(cert)
		r.Flags = []string{"--host", w.Host}
		if whole, err := filepath.Abs(dir); err == nil && w.Certificates != "" {
			r.Flags = append(r.Flags, "--certificates", whole)
		}
	}
	answered := false // polls do not overlap
	r.Poll = func(ctx context.Context) (client.ClusterStatus, error) {
		status, err := pollForPage(ctx, a, cert, c.Duration("timeout"))
		if lost, ok := errors.AsType[*client.NoAnswerError](err); ok && answered {
			lost.Next = "start the server again" // the address is right, because it has answered before
		}
		if err != nil {
			return status, asFailure(err)
		}
		answered = true
		return status, nil
	}
	return r, nil
}

// pollForPage returns the cluster's status. cert is nil for this host's server.
func pollForPage(ctx context.Context, a *client.Client, cert *x509.Certificate, timeout time.Duration) (client.ClusterStatus, error) {
	if cert != nil && time.Now().After(cert.NotAfter) { // an open connection would outlive the certificate
		return client.ClusterStatus{}, &term.Failure{Code: term.ExitUsage, Err: fmt.Errorf("your certificate expired at %s", client.FormatTime(cert.NotAfter)),
			Next: "ask an admin for a new one, and start this command again; the admin types: " + client.HolderOf(cert).CreateCommand(client.ProjectsOf(cert))}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return a.ClusterStatus(ctx, "")
}
