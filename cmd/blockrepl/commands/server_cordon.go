package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/parse"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/urfave/cli/v2"
)

func init() {
	register("server", 30, serverCordonCommand)
	register("server", 40, serverUncordonCommand)
}

func serverCordonCommand() *cli.Command {
	return &cli.Command{
		Name:      "cordon",
		Usage:     "keep new copies off a server, or begin its maintenance",
		UsageText: "blockrepl server cordon SERVER [SERVER …] [--maintenance TIME]\n   blockrepl server cordon --all --maintenance TIME",
		Description: `SERVER keeps its copies, but gets no new copy or witness unless you name it in --servers,
--async, --witnesses or "volume member add". Use that for a far server with asynchronous copies.
The cordon lasts until "blockrepl server uncordon", and survives restarts. SERVER need not run.
The shares that its gateway serves move to other gateways, and the command waits for that.

With --maintenance the cordon ends by itself after TIME. Until then SERVER hands over the volumes
that it leads, and is not replaced however long it is away. The command waits for the handovers.
A master stays if no other copy may take over. Repeat the command to change the end.
A new volume gets SERVER only if too few other servers fit, as during an outage.

A maintenance is refused if a volume would stop without SERVER: because it has no other copy in
sync, has on_degraded=suspend, would lose its majority, or has a share that no other gateway can
serve. Another server in maintenance counts as stopped until it has restarted.

With --all no master moves, and a new volume needs --servers. Type that before you shut the
whole cluster down.

EXAMPLES:
   blockrepl server cordon far1
   blockrepl server cordon c --maintenance 4h && ssh c poweroff
   blockrepl server cordon --all --maintenance 1d

EXIT STATUS:
   0 done   1 an error, or a master has not left in time   2 wrong usage
   3 refused, as without a majority, or because a volume would stop
   4 stored, but a server's version ignores it   6 the server does not answer`,
		Flags: adminFlags(
			&cli.StringFlag{Name: "maintenance", Usage: "for `TIME`, such as 4h: SERVER hands its volumes over, and is not replaced"},
			&cli.BoolFlag{Name: "all", Usage: "every server of the cluster"},
			&cli.BoolFlag{Name: "accept-outage", Usage: "begin the maintenance although volumes will stop while SERVER is down"},
			noWaitFlag(), noMajorityFlag(), dryRunFlag(),
		),
		Action: adminAction(anyArguments, cordonServers),
	}
}

func serverUncordonCommand() *cli.Command {
	return &cli.Command{
		Name:      "uncordon",
		Usage:     "end the cordon, maintenance or drain of a server",
		UsageText: "blockrepl server uncordon SERVER [SERVER …]\n   blockrepl server uncordon --all",
		Description: `SERVER gets new copies again. If it is away, it is replaced as soon as its absence exceeds a
volume's heal_after. "blockrepl server balance" gives it masters back at once.

--all ends only the maintenance of all servers. A cordon without an end and a drain stay.

EXAMPLES:
   blockrepl server uncordon c
   blockrepl server uncordon --all

EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused, as without a majority
   6 the server does not answer`,
		Flags:  adminFlags(&cli.BoolFlag{Name: "all", Usage: "every server of the cluster"}, noMajorityFlag(), dryRunFlag()),
		Action: adminAction(anyArguments, cordonServers),
	}
}

func cordonRequest(c *cli.Context, undo bool) (client.CordonRequest, error) {
	q := client.CordonRequest{Servers: c.Args().Slice(), All: c.Bool("all"), Undo: undo, NoMajority: c.Bool("no-majority"), DryRun: c.Bool("dry-run")}
	q.Undrain = undo && !q.All
	q.AcceptOutage = c.Bool("accept-outage")
	text := c.String("maintenance")
	length, valid := parse.Duration(text)
	switch {
	case q.All == (len(q.Servers) > 0):
		return q, term.Usagef("server %s: give either SERVER or --all", c.Command.Name)
	case c.IsSet("maintenance") && (!valid || length < time.Second || length > client.MaintenanceMax):
		return q, term.Usagef("server cordon: --maintenance %q: want a time of at most %s, such as 4h; to end one: blockrepl server uncordon", text, units.Period(client.MaintenanceMax))
	case q.All && !undo && length == 0:
		return q, term.Usagef("server cordon: --all needs an end, such as --maintenance 4h")
	}
	q.MaintenanceSeconds = int64(length.Seconds())
	return q, nil
}

// cordonOutcome is the output of `server cordon` and `server uncordon`.
type cordonOutcome struct {
	client.CordonReport
	// Leaving lists the volumes whose master is a server in maintenance that has yet to hand over. Staying lists those
	// that no other copy can take over.
	Leaving []string `json:"leaving,omitempty"`
	Staying []string `json:"staying,omitempty"`
}

func cordonServers(c *cli.Context, a *client.Client) error {
	undo := c.Command.Name == "uncordon"
	q, err := cordonRequest(c, undo)
	if err != nil {
		return err
	}
	var out cordonOutcome
	out.CordonReport, err = askOnce(c, a.Cordon, q)
	if err != nil {
		return err
	}
	ctx, cancel := untilTimeout(c)
	defer cancel()
	st, err := a.ClusterStatus(ctx, "")
	switch {
	case err != nil:
		err = &term.Failure{Code: asFailure(err).Code, Err: fmt.Errorf("the server has accepted the command, but then gave no status: %w", err), Next: "repeat the command"}
	case q.MaintenanceSeconds > 0:
		err = out.awaitMasters(ctx, a, &st, !q.DryRun && !c.Bool("no-wait"))
	}
	if !q.DryRun {
		err = afterChange(err)
	}
	return cmp.Or(err, output(c, out, func(w io.Writer) { out.print(c, w, &st, undo) }))
}

// awaitMasters lists the volumes that the servers in maintenance still lead, in Leaving and Staying. If wait is set, it
// polls until Leaving is empty.
func (o *cordonOutcome) awaitMasters(ctx context.Context, a *client.Client, st *client.ClusterStatus, wait bool) error {
	const poll = 200 * time.Millisecond
	for o.findMasters(st); wait && len(o.Leaving) > 0; o.findMasters(st) {
		if !clock.Sleep(ctx, poll) {
			return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("the masters of %s have not left the cordoned server yet", someOf(o.Leaving)),
				Next: "repeat the command to wait longer; `" + finding.Run("status").Text + "` shows what holds the masters up"}
		}
		if now, err := a.ClusterStatus(ctx, ""); err == nil {
			*st = now
		}
	}
	return nil
}

// findMasters lists the volumes that the cordoned servers lead: in Leaving if another in-sync copy can take over, and
// otherwise in Staying.
func (o *cordonOutcome) findMasters(st *client.ClusterStatus) {
	selected := func(id string) bool {
		return slices.ContainsFunc(o.Servers, func(s client.ServerCordon) bool { return s.Server == id })
	}
	mayLead := func(id string) bool {
		return !selected(id) && slices.ContainsFunc(st.Servers, func(s client.ServerStatus) bool {
			return s.Server == id && s.Answers && !s.Draining && !s.InMaintenance()
		})
	}
	o.Leaving = nil
	o.Staying = nil
	for _, v := range st.ClusterVolumes {
		switch {
		case !selected(v.Master) || v.Server != v.Master:
		case slices.ContainsFunc(v.InSync, mayLead):
			o.Leaving = append(o.Leaving, v.Name)
		default:
			o.Staying = append(o.Staying, v.Name)
		}
	}
}

func (o *cordonOutcome) print(c *cli.Context, w io.Writer, st *client.ClusterStatus, undo bool) {
	is := would(c, "is", "would be")
	for _, s := range o.Servers {
		text := cmp.Or(wording.CordonText(s.Cordon), "open to new copies")
		if undo && s.Cordoned {
			text = "still cordoned; to end that: " + finding.Run("server uncordon", s.Server).Text
		}
		fmt.Fprintf(w, "%s %s %s\n", s.Server, is, text)
	}
	for _, id := range o.Undrained {
		fmt.Fprintf(w, "the drain of %s %s\n", id, would(c, "has ended", "would end"))
	}
	if undo {
		return
	}
	if len(o.Leaving) > 0 {
		fmt.Fprintf(w, "the masters of %s %s\n", someOf(o.Leaving), would(c, "are leaving", "would leave"))
	}
	if len(o.Staying) > 0 && !c.Bool("all") {
		fmt.Fprintf(w, "warning: the masters of %s stay, since no other copy can take over now\n", someOf(o.Staying))
	}
	if held := o.heldShares(st.Shares); len(held) > 0 && c.Bool("dry-run") && !c.Bool("all") {
		fmt.Fprintf(w, "the shares of %s would move, if other gateways can take over\n", someOf(held))
	}
	if len(o.SharesLeft) > 0 {
		fmt.Fprintf(w, "warning: the shares of %s stay, since no other gateway can take over now; see `%v`\n", someOf(o.SharesLeft), finding.Run("share list"))
	}
	if len(o.Stopping) > 0 {
		fmt.Fprintf(w, "warning: %s cannot serve during the server's absence\n", someOf(o.Stopping))
	}
	if text := o.shortage(st.Servers); text != "" && !c.Bool("all") {
		fmt.Fprintln(w, "warning: "+text)
	}
}

// heldShares returns the names of the shares that gateways on the cordoned servers hold.
func (o *cordonOutcome) heldShares(shares []client.ShareStatus) (names []string) {
	for _, share := range shares {
		for _, g := range share.Gateways {
			if g.Name == share.Gateway && slices.ContainsFunc(o.Servers, func(s client.ServerCordon) bool { return s.Server == g.Server }) {
				names = append(names, share.Volume)
			}
		}
	}
	return names
}

// shortage returns the warning if the cordons leave too few servers for a new volume with default options, or "". It
// advises only what would be accepted: two copies, for example, need a third server for their witness.
func (o *cordonOutcome) shortage(servers []client.ServerStatus) string {
	servers = slices.Clone(servers)
	var open []string
	for i := range servers {
		s := &servers[i]
		if j := slices.IndexFunc(o.Servers, func(c client.ServerCordon) bool { return c.Server == s.Server }); j >= 0 {
			s.Cordon = o.Servers[j].Cordon // apply the new cordon here, because a dry run has not stored it
		}
		if capacity.LargestOn(s, capacity.Wish{}) > 0 {
			open = append(open, s.Server)
		}
	}
	const text = "too few servers are left for a new volume"
	switch {
	case capacity.OfferOf(servers, capacity.Wish{}).LargestBytes > 0:
		return ""
	case len(open) == 0:
		return text
	case len(open) == 1:
		return text + ", unless it has --copies 1"
	}
	return text + ", unless it has --servers " + strings.Join(open[:2], ",") + " or --copies 1"
}
