package web

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// action is a command that has a form.
type action struct {
	Verb      string // on its button
	About     string
	Subjects  []string // the parameters that name its volume or server
	Fields    []field
	More      []field // folded away, since few volumes need them
	Overrides []field // check boxes that disable a safeguard
	// plan runs the dry run and completes p.
	plan    func(ctx context.Context, in *input, p *plan) error
	timeout time.Duration // of the confirmed command
}

// field is an input of a form. Its name is that of the option or flag, if there is one.
type field struct {
	Name, Label, Hint string
	Required          bool
}

// commonOptions are those that the form for a new volume shows at once.
var commonOptions = []string{option.Copies, option.Tags, option.Apart, option.Servers, option.History, option.Snapshots}

func isCommon(o *option.Option) bool { return slices.Contains(commonOptions, o.Name) }

// optionFields returns a field for each selected option.
func optionFields(selected option.Filter, withDefaults bool) (fields []field) {
	for _, o := range option.All {
		f := field{Name: o.Name, Label: o.Name, Hint: o.Help}
		if o.Arg == "" {
			f.Hint += " Type yes or no."
		}
		if withDefaults {
			f.Hint += " Default: " + o.Default + "."
		}
		if selected(o) {
			fields = append(fields, f)
		}
	}
	return fields
}

// commandWait bounds dry runs and short commands. All timeouts are the command line's defaults.
const commandWait = 30 * time.Second

var (
	momentField = field{"at", "Snapshot or moment", "A snapshot, a time such as 2026-01-31T15:04, or -15m.", true}
	forceSpace  = field{Name: "force", Label: "Proceed even if a disk lacks space for the full size"}
)

// actions holds the commands by the value of the parameter "do".
var actions = map[string]*action{
	"create": {
		Verb: "Create", About: "Clients can attach the volume as soon as it is created.",
		Fields: append([]field{
			{"name", "Name", "Letters, digits, dots, dashes and underscores.", true},
			{"size", "Size", "Such as 10GiB or 1.5T.", true},
		}, optionFields(isCommon, true)...),
		More:      optionFields(option.Except(commonOptions...), true),
		Overrides: []field{forceSpace}, plan: planCreate, timeout: commandWait,
	},
	"grow": {
		Verb: "Grow", About: "The volume stays in use. It can never shrink again.", Subjects: []string{"volume"},
		Fields:    []field{{"size", "New size", "The whole size, such as 20GiB.", true}},
		Overrides: []field{{Name: "force", Label: "Proceed even if a member lacks space or does not answer; it fails if it cannot grow"}},
		plan:      planGrow, timeout: commandWait,
	},
	"bookmark": {
		Verb: "Bookmark", About: "Names the volume's current state. Clients keep writing.", Subjects: []string{"volume"},
		Fields: []field{
			{"name", "Name", "Begins with a letter, such as before-upgrade.", true},
			{"keep", "Keep for", "Such as 12h or 7d. By default it stays until it is removed.", false},
		},
		plan: planSnapshot, timeout: commandWait,
	},
	"schedule": {
		Verb: "Schedule", About: "Takes snapshots by the clock, and removes those beyond the number to keep.", Subjects: []string{"volume"},
		Fields: []field{{option.Snapshots, "Snapshots to keep", "Such as hourly:24,daily:7,weekly:4,monthly:12, or off.", true}},
		plan:   planSet, timeout: commandWait,
	},
	"set": {
		Verb: "Change", About: "Changes the options on all servers at once. An empty field keeps its value.", Subjects: []string{"volume"},
		Fields: optionFields(option.Settable, false),
		plan:   planSet, timeout: commandWait,
	},
	"clone": {
		Verb: "Clone", About: "Copies a past state into a new, independent volume with the same options.", Subjects: []string{"volume"},
		Fields: []field{
			momentField,
			{"name", "Name of the clone", "Letters, digits, dots, dashes and underscores.", true},
			{option.Servers, "Servers", "Such as a,b,c. By default those of the source.", false},
		},
		More:      optionFields(option.Except(option.Servers, option.Image), false),
		Overrides: []field{forceSpace}, plan: planClone, timeout: 7 * 24 * time.Hour,
	},
	"rollback": {
		Verb: "Roll back", About: "Replaces the volume's content with a past state. Unmount and detach it first.", Subjects: []string{"volume"},
		Fields:    []field{momentField},
		Overrides: []field{{Name: "force", Label: "Cut off attached clients for good, and wait for space if a disk lacks it"}},
		plan:      planRollback, timeout: 24 * time.Hour,
	},
	"promote": {
		Verb: "Promote", About: "Makes the server the volume's master. If the old master answers, nothing is lost.", Subjects: []string{"server", "volume"},
		Overrides: []field{
			{Name: "old-master-dead", Label: "I have checked that the old master is off, and that no other server has taken over"},
			{Name: "accept-loss", Label: "Proceed even if completed writes are lost"},
		},
		plan: planPromote, timeout: commandWait,
	},
	"drain": {
		Verb: "Drain", About: "Moves all volumes off the server while they stay in use.", Subjects: []string{"server"},
		plan: planDrain, timeout: commandWait,
	},
}

// form is an action with the values entered so far.
type form struct {
	Action      *action
	Values      url.Values
	Volume      *client.ClusterVolume // nil if the action has none
	Title, Back string
	Error       string
}

// newForm returns an error page if the action or its subject does not exist.
func newForm(r *http.Request, now *sample, values url.Values) (*form, *frame) {
	a := actions[values.Get("do")]
	if a == nil {
		return nil, failure(r, now, http.StatusNotFound, fmt.Sprintf("There is no command %q.", values.Get("do")))
	}
	f := &form{Action: a, Values: values, Title: a.Verb + " a volume", Back: "./"}
	for i, kind := range a.Subjects {
		name := values.Get(kind)
		if kind == "volume" {
			f.Volume = now.status.ClusterVolume(name)
			if f.Volume == nil {
				return nil, noVolume(r, now, name)
			}
		} else if now.servers[name] == nil {
			return nil, noServer(r, now, name)
		}
		f.Back = link(kind, name)
		if i == 0 {
			f.Title = a.Verb + " " + name
		} else {
			f.Title += " for " + name
		}
	}
	return f, nil
}

// link returns the address of the page of a volume or server.
func link(kind, name string) string { return "?" + kind + "=" + url.QueryEscape(name) }

// showForm returns a form, with the error of its dry run if there was one.
func showForm(r *http.Request, now *sample, values url.Values, refusal error) *frame {
	f, missing := newForm(r, now, values)
	if missing != nil {
		return missing
	}
	if second, err := strconv.ParseInt(values.Get("second"), 10, 64); err == nil { // from the timeline's slider
		values.Set("at", time.Unix(second, 0).UTC().Format(time.RFC3339))
	}
	page := newFrame(r, now, "form", f.Title, f)
	if refusal != nil {
		f.Error, page.status = refusal.Error(), http.StatusUnprocessableEntity
		return page
	}
	for _, o := range f.Action.Overrides {
		values.Del(o.Name) // a link must not disable a safeguard
	}
	return page
}

// UsesMore reports whether one of the folded fields has a value.
func (f *form) UsesMore() bool {
	return slices.ContainsFunc(f.Action.More, func(m field) bool { return f.Values.Get(m.Name) != "" })
}

// Edit returns the address of the form with its values.
func (f *form) Edit() string { return "?" + f.Values.Encode() }
