package commands

import (
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/cmdline"
	"github.com/urfave/cli/v2"
)

func init() { register("", 60, statusCommand) }

func statusCommand() *cli.Command {
	return &cli.Command{
		Name:      "status",
		Usage:     "show all servers and volumes, and what to do",
		UsageText: "blockrepl status [VOLUME] [--all] [--on ID] [--state STATE] [--name TEXT] [--admin ADDR] [--watch] [--json]",
		Description: `Prints a line for each server and each volume of the cluster, whichever server is asked. Problems
come first, with the reason and the next command. CLIENTS names the client that may write, or
counts connections. SLOWEST is the server for which writes waited longest in the last minute,
with the median of their waits. The cluster's space follows. Warnings about disks that fill up do
not affect the exit status.

With a VOLUME it prints all that the volume's master knows, such as how far others are behind.
It then asks only the volume's members, unless the volume is in trouble or you add --json.
With --server ID it prints what that server sees of its volumes.

` + filterHelp + `
The exit status covers the selected volumes.

Volume states: healthy; degraded (clients are served, but a member is missing or could
not take over, or verify found damage in an image); catching-up (the server lacks records);
resyncing (its image is being copied); suspended (writes wait); diverged; split-brain;
failed; unreachable (no server that answers has it).

--watch redraws until Ctrl-C, with requests and bytes a second and what has changed.
--json prints the answer to GET /v1/status?cluster, with --watch as one object a line:
"volumes" is what the asked server sees, "servers" and "cluster_volumes" are the cluster.
"findings" lists each problem with its kind, subject, severity and next operations.

EXAMPLES:
   blockrepl status
   blockrepl status vol0
   blockrepl status --on c --state unhealthy
   blockrepl status --watch
   blockrepl status --json | jq -r '.cluster_volumes[] | .name + " " + .state'

EXIT STATUS:
   0 all volumes are healthy   4 one is not, or its archive is late   5 one is in split brain
   4 also if a server cannot use the cluster's archive setting, or uses another archive or key
   4 also if a standby is late, missing or misnamed, or another cluster has taken a volume over
   4 also if a certificate has ended, or is due: in its last 30 days and last third of its life
   4 also if no gateway serves a share
   4 also if a project is over its quota
   1 an error, or no such volume   6 the server does not answer`,
		Flags: adminFlags(append(filterFlags(),
			&cli.BoolFlag{Name: "ignore-archive", Usage: "exit with 0 even if an archive is late or a certificate is due, as a rolling restart needs"},
			&cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "show it live until interrupted"},
			&cmdline.DurationFlag{DurationFlag: cli.DurationFlag{Name: "interval", Value: 2 * time.Second, Usage: "`TIME` between two updates of --watch"}},
		)...),
		Action: adminAction(optionalVolume, status),
	}
}

func status(c *cli.Context, a *client.Client) error {
	if sel, err := selectionOf(c); err != nil {
		return err
	} else if sel.filters() && c.NArg() > 0 {
		return term.Usagef("status: name a VOLUME, or select several with --on, --state and --name, but not both")
	}
	if c.Bool("watch") {
		return watchStatus(c, a)
	}
	s, err := askStatus(c.Context, c, a, false)
	if err != nil {
		return err
	}
	return cmp.Or(s.print(c.App.Writer, c.Bool("json")), s.exit())
}

// statusResponse is the status of the cluster or of one server, together with the options that select what to print.
type statusResponse struct {
	client.ClusterStatus
	selection
	volume        string // the requested volume; "" for all
	ignoreArchive bool   // --ignore-archive: a late archive does not affect the exit status
}

// isCluster reports whether s covers the cluster. With --server it covers one server.
func (s *statusResponse) isCluster() bool { return s.Servers != nil }

// askStatus fetches the status, restricted to the command's VOLUME argument if there is one. allServers asks for the
// status of every server even then, and not only of the volume's members.
func askStatus(ctx context.Context, c *cli.Context, a *client.Client, allServers bool) (s *statusResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.Duration("timeout"))
	defer cancel()
	s = &statusResponse{volume: c.Args().First(), ignoreArchive: c.Bool("ignore-archive")}
	if s.selection, err = selectionOf(c); err != nil {
		return s, err
	}
	switch {
	case a.Server != "":
		s.Status, err = askServer(ctx, a, s.volume)
	case s.volume != "" && !c.Bool("json"): // --json asks for all volumes, because scripts read capacity.loss
		err = s.askMembers(ctx, a, allServers)
	default:
		s.ClusterStatus, err = a.ClusterStatus(ctx, s.volume)
	}
	switch {
	case err != nil:
		return s, err
	case s.volume != "":
		return s, s.narrow()
	}
	s.ClusterStatus = s.Select(s.filter)
	return s, s.checkServer(s.Servers)
}

// askServer returns one server's status of a volume. It returns that of all its volumes if volume is "" or does not run there.
func askServer(ctx context.Context, a *client.Client, volume string) (client.Status, error) {
	if volume != "" {
		if s, err := a.LocalStatusOf(ctx, volume); err != nil || s.Volume(volume) != nil {
			return s, err
		}
	}
	return a.Status(ctx)
}

// askMembers fetches the status of the requested volume from its members. It asks the other servers too if allServers
// is set, or if the output needs them.
func (s *statusResponse) askMembers(ctx context.Context, a *client.Client, allServers bool) (err error) {
	q := client.StatusQuery{Volumes: []string{s.volume}, Detail: s.volume, AllServers: allServers}
	s.ClusterStatus, err = a.StatusOf(ctx, q)
	switch v := s.ClusterVolume(s.volume); {
	case err != nil:
	case v == nil:
		s.ClusterStatus, err = a.ClusterStatus(ctx, s.volume) // fetch all volumes, so that the error can list their names
	case s.Capacity == nil && v.Placement != nil && (len(v.Placement.Tags) > 0 || v.Placement.Apart != ""):
		q.AllServers = true // whether a lost copy can be replaced depends on the tags and places of the other servers
		s.ClusterStatus, err = a.StatusOf(ctx, q)
	}
	return err
}

// narrow drops all volumes but the one that was asked for.
func (s *statusResponse) narrow() error {
	var names []string
	for i := range s.Volumes {
		names = append(names, s.Volumes[i].Name)
	}
	for i := range s.ClusterVolumes {
		names = append(names, s.ClusterVolumes[i].Name)
	}
	own := s.Status.Volume(s.volume)
	all := s.ClusterVolume(s.volume)
	if own == nil && all == nil {
		subject := "server " + s.Server
		if s.isCluster() {
			subject = "cluster " + s.Cluster
		}
		return cmp.Or(incompleteStatusError(&s.ClusterStatus, s.volume), noVolume(subject, s.volume, names))
	}
	s.MissingStandbys = slices.DeleteFunc(s.MissingStandbys, func(v client.MissingStandby) bool { return v.Name != s.volume })
	s.Volumes = []client.VolumeStatus{}
	if own != nil {
		s.Volumes = append(s.Volumes, *own)
	}
	if all != nil {
		s.ClusterVolumes = []client.ClusterVolume{*all}
	}
	s.NarrowShares()
	return nil
}

// json returns the value for --json, without the cluster fields if s covers one server.
func (s *statusResponse) json() any {
	s.Findings = s.decisive()
	if s.isCluster() {
		return &s.ClusterStatus
	}
	return &s.Status
}

func (s *statusResponse) print(w io.Writer, asJSON bool) error {
	if asJSON {
		return term.PrintJSON(w, s.json())
	}
	return term.PrintLines(w, s.lines(&page{width: term.Width(w), colour: term.UseColour(w)}))
}
