package web

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: a submitted form. Does: builds the request and the equivalent command line from the same values,
// and sends the request as a dry run. Goes to: task.go, which runs it once the operator confirms.

// plan is a command after its dry run.
type plan struct {
	Report   any           // the result of the dry run
	Refusal  client.Advice // why the dry run shows that the command cannot run, if it does
	Danger   string        // describes the data that the command destroys; if set, the user must type form.Confirm
	Warnings []string      // about entered values that are probably slips, and how they were read
	Command  string
	Result   string // link to the page that shows the effect
	run      func(context.Context, progressFunc) (report any, err error)
}

// planner runs the dry run of a form's command, and fills in the plan p.
type planner func(ctx context.Context, in *input, p *plan) error

type progressFunc = func(client.WorkStatus)

// input reads the values of a submitted form. It collects the flags of the equivalent command line, and keeps the first
// error.
type input struct {
	*form
	api    api
	target []string // the flags that make a command line reach this server
	flags  []string
	err    error
}

func (in *input) fail(err error) { in.err = cmp.Or(in.err, err) }

func (in *input) text(name string) string { return strings.TrimSpace(in.Values.Get(name)) }

// flag adds --name value to the equivalent command line unless value is empty, and returns value.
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

// options reads the selected volume options from the form. It also accepts an option's alias, which a link may use.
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

// newOptions reads the selected options for a new volume, and adds their flags to the equivalent command line.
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

func (in *input) seconds(f field) int64 {
	d, err := units.ParseKept(in.option(f.Name))
	if err != nil {
		in.fail(fmt.Errorf("%s %q: %w, or leave it empty", f.Label, in.text(f.Name), err))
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
	}
	return name
}

// moment returns the snapshot name or point in time in the form's field "at".
func (in *input) moment() string {
	at := in.text("at")
	if client.ValidSnapshot(at) {
		return at
	}
	now, err := viewersNow(in.Values)
	in.fail(err)
	m, err := client.ParseMoment(at, now)
	in.fail(err)
	return m.String()
}

// byUUID returns a client that addresses the form's volume by UUID. The command thus reaches that volume even if
// another volume takes its name before the operator confirms.
func (in *input) byUUID() *client.Client {
	c := in.api.at("")
	c.UUID = in.Volume.UUID
	return c
}

// command returns the blockrepl command line that is equivalent to the form, with the flags collected so far.
func (in *input) command(name string, args ...string) string {
	in.flags = append(in.flags, in.target...)
	words := slices.Concat(args, in.flags)
	if slices.ContainsFunc(args, func(a string) bool { return strings.HasPrefix(a, "-") }) {
		words = slices.Concat(in.flags, []string{"--"}, args)
	}
	return "blockrepl " + name + " " + shellJoin(words)
}

// dryRun sends the request *q as a dry run, and sets p.run to send the same request for real. dry points to the DryRun
// field of *q.
func dryRun[Request, Report any](ctx context.Context, in *input, p *plan, send func(context.Context, string, Request) (Report, error), volume string, q *Request, dry *bool) (r Report, err error) {
	if in.err != nil {
		return r, in.err
	}
	*dry = true
	r, err = send(ctx, volume, *q)
	*dry = false
	p.Report = r
	p.run = func(ctx context.Context, _ progressFunc) (any, error) { return send(ctx, volume, *q) }
	return r, err
}

// withLoss runs a dry run. If the server refuses it because of a loss, withLoss sets *accept and repeats it, and the
// operator must then confirm that loss.
func (in *input) withLoss(p *plan, accept *bool, dryRun func() error) error {
	err := dryRun()
	loss := client.LossOf(err)
	if loss == "" {
		return err
	}
	*accept = true
	in.flags = append(in.flags, "--accept-loss")
	p.Danger = strings.TrimSpace(p.Danger + " This deletes " + loss + ".")
	return dryRun()
}
