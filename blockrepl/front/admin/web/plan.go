package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/schedule"
)

// Comes from: a submitted form. Does: builds the request and the equivalent command line from the same values,
// and sends the request as a dry run. Goes to: job.go, which runs it once the operator confirms.

// plan is a command after its dry run.
type plan struct {
	Report   any      // of the dry run
	Refusal  string   // why the report rules the command out, or ""
	Danger   string   // the data that it destroys; if set, the operator must type the volume's name
	Warnings []string // how values were read that are probably slips
	Command  string
	Result   string // link to the page that shows the effect
	run      func(context.Context, progressFunc) (report any, err error)
}

type progressFunc = func(client.WorkStatus)

// input reads a form. It collects the flags of the command line, and keeps the first error.
type input struct {
	*form
	api   api
	self  string // this server's id
	admin string // and its admin address
	flags []string
	err   error
}

func (in *input) fail(err error) { in.err = cmp.Or(in.err, err) }

func (in *input) text(name string) string { return strings.TrimSpace(in.Values.Get(name)) }

// flag adds a flag unless its value is empty, and returns the value.
func (in *input) flag(name, value string) string {
	if value != "" {
		in.flags = append(in.flags, "--"+name, value)
	}
	return value
}

func (in *input) option(name string) string { return in.flag(name, in.text(name)) }

func (in *input) checked(name string) bool {
	on := in.text(name) != ""
	if on {
		in.flags = append(in.flags, "--"+name)
	}
	return on
}

// options reads the selected options of a volume. Links may use their aliases.
func (in *input) options(selected option.Filter, p *plan) option.Values {
	var typed option.Input
	for _, name := range slices.Sorted(maps.Keys(in.Values)) {
		if o := option.Find(name); o != nil && selected(o) && in.text(name) != "" {
			in.fail(typed.Add(name, in.text(name)))
		}
	}
	p.Warnings = typed.Warnings
	return typed.Values
}

// newOptions is like options for a new volume, and adds their flags.
func (in *input) newOptions(selected option.Filter, p *plan) option.Values {
	values := in.options(selected, p)
	in.fail(values.CheckMembers())
	for _, o := range option.All {
		switch value := values[o.Name]; {
		case o.Arg != "":
			in.flag(o.Flag(), value)
		case value == "yes":
			in.flags = append(in.flags, "--"+o.Flag())
		case value == "no":
			in.flags = append(in.flags, "--"+o.Flag()+"=false")
		}
	}
	return values
}

func (in *input) seconds(name string) int64 {
	d, ok := units.ParseDays(in.option(name))
	if !ok {
		in.fail(fmt.Errorf("%s %q: use hours or days, such as 24h or 7d, or leave it empty", name, in.text(name)))
	}
	return int64(d.Seconds())
}

func (in *input) size() int64 {
	n, err := units.ParseSize(in.text("size"))
	in.fail(err)
	if n < units.VolumeMin || n > units.VolumeMax {
		in.fail(fmt.Errorf("size %q: want %s to %s", in.text("size"), units.Bytes(units.VolumeMin), units.Bytes(units.VolumeMax)))
	}
	return n
}

func (in *input) newName() string {
	name := in.text("name")
	if !client.ValidName(name) {
		in.fail(fmt.Errorf("name %q: use 1 to 64 letters, digits, dots, dashes and underscores, and begin with a letter or digit", name))
	} else if slices.Contains(client.ReservedNames, name) {
		in.fail(fmt.Errorf("name %q is a word of the command line; choose another", name))
	}
	return name
}

// moment reads a time without a zone as UTC, which the page shows when it has no script. The script sends the
// zone.
func (in *input) moment() string {
	at := in.text("at")
	if client.ValidBookmark(at) {
		return at
	}
	m, err := client.ParseMoment(at, time.Now().UTC())
	in.fail(err)
	return m.String()
}

// at returns a client for a command that must run on server.
func (in *input) at(server string) *client.Client {
	if server == in.self {
		server = ""
	}
	return in.api.at(in.flag("server", server))
}

// bound returns a client for the form's volume, even if its name passes to another one before the operator confirms.
func (in *input) bound() *client.Client {
	c := in.at("")
	c.UUID = in.Volume.UUID
	return c
}

// command returns the command line.
func (in *input) command(name string, args ...string) string {
	in.flag("admin", in.admin)
	words := slices.Concat(args, in.flags)
	if slices.ContainsFunc(args, func(a string) bool { return strings.HasPrefix(a, "-") }) {
		words = slices.Concat(in.flags, []string{"--"}, args)
	}
	return "blockrepl " + name + " " + shellJoin(words)
}

// dryRun sends *q with *dry set, which is a field of it. It arranges for p.run to send *q without.
func dryRun[Request, Report any](ctx context.Context, in *input, p *plan, send func(context.Context, string, Request) (Report, error), volume string, q *Request, dry *bool) (r Report, err error) {
	if in.err != nil {
		return r, in.err
	}
	*dry = true
	r, err = send(ctx, volume, *q)
	*dry = false
	p.Report, p.run = r, func(ctx context.Context, _ progressFunc) (any, error) { return send(ctx, volume, *q) }
	return r, err
}

func planCreate(ctx context.Context, in *input, p *plan) (err error) {
	name := in.newName()
	q := client.CreateRequest{SizeBytes: in.size()}
	option.Fill(&q, in.newOptions(option.Any, p))
	q.Force = in.checked("force")
	p.Command, p.Result = in.command("volume create", name, in.text("size")), link("volume", name)
	_, err = dryRun(ctx, in, p, in.at("").Create, name, &q, &q.DryRun)
	return err
}

func planGrow(ctx context.Context, in *input, p *plan) error {
	q, server := client.ResizeRequest{SizeBytes: in.size(), Force: in.checked("force")}, ""
	if in.Volume.State != client.StateHealthy {
		server = in.Volume.Master // only the master accepts it while a member is away
	}
	_, err := dryRun(ctx, in, p, in.at(server).Resize, in.Volume.Name, &q, &q.DryRun)
	p.Command = in.command("resize", in.Volume.Name, in.text("size"))
	return err
}

func planSnapshot(ctx context.Context, in *input, p *plan) error {
	q := client.BookmarkRequest{Name: in.newName(), KeepSeconds: in.seconds("keep")}
	p.Command = in.command("bookmark", in.Volume.Name, q.Name)
	_, err := dryRun(ctx, in, p, in.bound().Bookmark, in.Volume.Name, &q, &q.DryRun)
	return err
}

// planSet needs no dry run: the list of snapshots shows what the change would remove.
func planSet(ctx context.Context, in *input, p *plan) error {
	values := in.options(option.Settable, p)
	if len(values) == 0 {
		in.fail(errors.New("fill in at least one option"))
	}
	if in.err != nil {
		return in.err
	}
	q := values.Set()
	p.Report, p.Command = values, in.command("volume set", append([]string{in.Volume.Name}, values.Words()...)...)
	p.run = func(ctx context.Context, _ progressFunc) (any, error) {
		_, err := in.bound().Set(ctx, in.Volume.Name, q)
		return values, err
	}
	if q.Bookmarks == nil && q.HistorySeconds == nil {
		return nil
	}
	list, err := in.bound().Bookmarks(ctx, in.Volume.Name)
	p.Danger = lossBy(&q, &list)
	return err
}

// lossBy describes the snapshots and the history that a change of options removes, or returns "".
func lossBy(q *client.SetRequest, list *client.BookmarkList) (loss string) {
	var have []schedule.Snapshot
	for _, b := range list.Bookmarks {
		have = append(have, schedule.Snapshot{Name: b.Name, Seq: b.Seq, Time: b.Time, Held: b.Held})
	}
	wanted, _ := schedule.Parse(*cmp.Or(q.Bookmarks, new(string))) // the option has been checked
	if _, remove := new(schedule.Schedule).Due(wanted, have, schedule.Now{Wall: time.Now()}); len(remove) > 0 {
		loss = fmt.Sprintf("This removes %d scheduled snapshots, beginning with %s. ", len(remove), remove[0])
	}
	for _, h := range list.History {
		if q.HistorySeconds != nil && *q.HistorySeconds < h.WantedSeconds {
			return loss + "This shortens the history, and discards its older part."
		}
	}
	return strings.TrimSpace(loss)
}

func planClone(ctx context.Context, in *input, p *plan) error {
	q := client.CloneRequest{At: in.moment(), To: in.newName(), DryRun: true}
	q.Options = option.Fill(&q, in.newOptions(option.Except(option.Image), p))
	q.Force = in.checked("force")
	if in.err != nil {
		return in.err
	}
	r, err := in.bound().Clone(ctx, in.Volume.Name, q, nil)
	q.At, q.DryRun = r.Bookmark.Name, false // the previewed state, however late the operator confirms
	p.Report, p.Command, p.Result = r, in.command("volume clone", in.Volume.Name+"@"+q.At, q.To), link("volume", q.To)
	p.run = func(ctx context.Context, progress progressFunc) (any, error) {
		return in.bound().Clone(ctx, in.Volume.Name, q, progress)
	}
	return err
}

func planRollback(ctx context.Context, in *input, p *plan) error {
	q := client.RollbackRequest{To: in.moment(), Force: in.checked("force")}
	r, err := dryRun(ctx, in, p, in.bound().Rollback, in.Volume.Name, &q, &q.DryRun)
	q.To = in.flag("to", r.To.Name)                    // as for a clone
	p.Command = in.command("rollback", in.Volume.Name) // without --yes, so that it asks for the name too
	p.Danger = "This discards everything written since then. The current state is kept as a snapshot while the disks have space."
	if len(r.Attached) > 0 && !q.Force {
		p.Refusal = "Clients are attached. Unmount and detach them first."
	}
	return err
}

func planPromote(ctx context.Context, in *input, p *plan) error {
	q := client.PromoteRequest{OldMasterDead: in.checked("old-master-dead"), AcceptLoss: in.checked("accept-loss")}
	c := in.at(in.Values.Get("server"))
	promote := func(ctx context.Context, volume string, q client.PromoteRequest) (client.PromoteReport, error) {
		r, err := c.Promote(ctx, volume, q)
		if err == nil && !r.Allowed && !q.DryRun {
			err = &client.CommandError{Text: r.Reason, Code: client.CodeRefused}
		}
		return r, err
	}
	r, err := dryRun(ctx, in, p, promote, in.Volume.Name, &q, &q.DryRun)
	p.Command = in.command("promote", in.Volume.Name)
	if !r.Allowed {
		p.Refusal = "Refused: " + r.Reason
	}
	if q.OldMasterDead || q.AcceptLoss {
		p.Danger = "Completed writes may be lost. If another master still runs, this causes a split brain."
	}
	return err
}

func planDrain(ctx context.Context, in *input, p *plan) error {
	drain := func(ctx context.Context, _ string, q client.DrainRequest) (client.MoveReport, error) {
		return in.at("").Drain(ctx, q)
	}
	q := client.DrainRequest{Server: in.Values.Get("server")}
	in.flags = append(in.flags, "--no-wait")
	p.Command = in.command("server drain", q.Server)
	_, err := dryRun(ctx, in, p, drain, "", &q, &q.DryRun)
	return err
}
