package web

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// action is a command that has a form.
type action struct {
	Verb      string // the label of the command's button
	About     string
	Subjects  []string // the URL parameters that name what the command acts on; the form links back to the last one's page
	Fields    []field
	More      []field       // fields that are hidden at first, because few volumes need them
	Overrides []field       // check boxes that disable a safeguard
	right     access.Action // the action of the route that the command is sent to
	title     string        // of a form without Subjects
	plan      planner
	timeout   time.Duration // bounds the confirmed command; 0 means commandWait
}

// field is an input of a form. Its name is that of the option or flag, if there is one.
type field struct {
	Name, Label, Hint string
	Required          bool
}

// commonOptions are the volume options that the form for a new volume shows without being expanded.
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

// commandWait bounds dry runs and short commands. Like the other timeouts of the forms, it equals the command line's
// default.
const commandWait = 30 * time.Second

var (
	momentField = field{"at", "Snapshot or moment", "A snapshot, a time such as 2026-01-31T15:04, or -15m.", true}
	ignoreSpace = field{Name: "ignore-space", Label: "Proceed even if a disk lacks space"}
	noMajority  = field{Name: "no-majority", Label: "Proceed even if servers do not answer"}
	disconnect  = field{Name: "disconnect", Label: "Cut off attached clients for good"}

	expireField      = field{"expire", "Keep for", "Such as 12h or 7d. By default it stays until it is removed.", false}
	maintenanceField = field{"maintenance", "Maintenance", "Such as 4h. The server hands over the volumes that it leads, and its copies are not replaced until then.", false}

	ignoreArchive = field{Name: "ignore-archive", Label: "Activate what the standby has now, without the rest of the archive"}
)

// actions holds the commands that have a form, keyed by the value of the URL parameter "do".
var actions = map[string]*action{
	"create": {
		Verb: "Create", right: access.Create, About: "Clients can attach the volume as soon as it is created.",
		Fields: append([]field{
			{"name", "Name", "Letters, digits, dots, dashes and underscores.", true},
			{"size", "Size", "Such as 10GiB or 1.5T.", true},
		}, optionFields(isCommon, true)...),
		More:      optionFields(option.Except(commonOptions...), true),
		Overrides: []field{ignoreSpace, noMajority}, plan: planCreate, title: "Create a volume",
	},
	"grow": {
		Verb: "Grow", right: access.Resize, About: "The volume stays in use. It can never shrink again.", Subjects: []string{"volume"},
		Fields:    []field{{"size", "New size", "The whole size, such as 20GiB.", true}},
		Overrides: []field{ignoreSpace, noMajority},
		plan:      planGrow,
	},
	"remove": {
		Verb: "Remove", right: access.Remove, About: "The volume stops at once. It can be undeleted until the servers delete it.", Subjects: []string{"volume"},
		Overrides: []field{disconnect, noMajority}, plan: planRemove,
	},
	"undelete": {
		Verb: "Undelete", right: access.Restore, About: "Brings a removed volume back, with its snapshots and options.", Subjects: []string{"removed"},
		Overrides: []field{noMajority}, plan: planUndelete,
	},
	"hold": {
		Verb: "Hold", right: access.Snapshot, About: "A held snapshot does not expire, and must be released before it can be removed.", Subjects: []string{"snapshot", "volume"},
		plan: planOnSnapshot("hold", client.SnapshotRequest{Existing: true, Hold: true}),
	},
	"release": {
		Verb: "Release", right: access.Snapshot, About: "The snapshot can expire or be removed again.", Subjects: []string{"snapshot", "volume"},
		plan: planOnSnapshot("release", client.SnapshotRequest{Existing: true}),
	},
	"remove-snapshot": {
		Verb: "Remove", right: access.Snapshot, About: "Removes the snapshot from all servers.", Subjects: []string{"snapshot", "volume"},
		plan: planOnSnapshot("remove", client.SnapshotRequest{Remove: true}),
	},
	"limit": {
		Verb: "Limit", right: access.Set, About: "Requests beyond a limit wait. An empty field keeps its value, and off removes the limit.", Subjects: []string{"volume"},
		Fields: optionFields(func(o *option.Option) bool { return o.Name == option.IOPS || o.Name == option.Bandwidth }, false),
		plan:   planSet,
	},
	"snapshot": {
		Verb: "Snapshot", right: access.Snapshot, About: "Names the volume's current state. Clients keep writing.", Subjects: []string{"volume"},
		Fields: []field{
			{"name", "Name", "Begins with a letter, such as before-upgrade.", true},
			expireField,
		},
		plan: planSnapshot,
	},
	"schedule": {
		Verb: "Schedule", right: access.Set, About: "Takes snapshots by the clock, and removes those beyond the number to keep.", Subjects: []string{"volume"},
		Fields: []field{{option.Snapshots, "Snapshots to keep", "Such as hourly:24,daily:7,weekly:4,monthly:12, or off.", true}},
		plan:   planSet,
	},
	"set": {
		Verb: "Change", right: access.Set, About: "Changes the options on all servers at once. An empty field keeps its value.", Subjects: []string{"volume"},
		Fields: optionFields(option.Settable, false),
		plan:   planSet,
	},
	"clone": {
		Verb: "Clone", right: access.Clone, About: "Copies a past state into a new, independent volume with the same options.", Subjects: []string{"volume"},
		Fields: []field{
			momentField,
			{"name", "Name of the clone", "Letters, digits, dots, dashes and underscores.", true},
			{option.Servers, "Servers", "Such as a,b,c. By default those of the source.", false},
		},
		More:      optionFields(option.Except(option.Servers, option.Image), false),
		Overrides: []field{ignoreSpace, noMajority}, plan: planClone, timeout: 7 * 24 * time.Hour,
	},
	"rollback": {
		Verb: "Roll back", right: access.RollBack, About: "Replaces the volume's content with a past state. Unmount and detach it first.", Subjects: []string{"volume"},
		Fields:    []field{momentField},
		Overrides: []field{disconnect, ignoreSpace},
		plan:      planRollback, timeout: 24 * time.Hour,
	},
	"admit": {
		Verb: "Admit", right: access.Attach, About: "Lifts the bar on a client that a takeover or a command has cut off.", Subjects: []string{"client", "volume"},
		plan: planAdmit,
	},
	"restore": {
		Verb: "Restore", right: access.Restore, About: "Makes a volume from a backup. The backup supplies the options.", Subjects: []string{"source"},
		Fields: []field{
			{"name", "Name of the new volume", "Letters, digits, dots, dashes and underscores.", true},
			{momentField.Name, momentField.Label, momentField.Hint + " By default the newest state.", false},
		},
		More:      optionFields(option.Except(option.Image), false),
		Overrides: []field{ignoreSpace}, plan: planRestore, timeout: 7 * 24 * time.Hour,
	},
	"activate": {
		Verb: "Activate", right: access.ManageArchive, About: "The standby applies the rest of the archive, and becomes an ordinary volume.", Subjects: []string{"volume"},
		Overrides: []field{ignoreArchive, {Name: "accept-loss", Label: "Keep the volume's own content, although it may be wrong, or its successor or another branch has written"}},
		plan:      planActivate, timeout: 24 * time.Hour,
	},
	"activate-all": {
		Verb: "Activate", right: access.ManageArchive, About: "All standbys apply the rest of the archive, and become ordinary volumes. The cluster stops following.",
		Overrides: []field{ignoreArchive}, plan: planActivate, timeout: 24 * time.Hour, title: "Activate all standbys",
	},
	"promote": {
		Verb: "Promote", right: access.ManageCopies, About: "Makes the server the volume's master. If the old master answers, nothing is lost.", Subjects: []string{"server", "volume"},
		Overrides: []field{
			{Name: "old-master-dead", Label: "I have checked that the old master is off, and that no other server has taken over"},
			{Name: "accept-loss", Label: "Proceed even if completed writes are lost"},
		},
		plan: planPromote,
	},
	"drain": {
		Verb: "Drain", right: access.ManageServers, About: "Moves all volumes off the server while they stay in use.", Subjects: []string{"server"},
		plan: planDrain("drain"),
	},
	"undrain": {
		Verb: "Undrain", right: access.ManageServers, About: "The server accepts volumes again.", Subjects: []string{"server"},
		plan: planDrain("undrain"),
	},
	"drain-disk": {
		Verb: "Drain", right: access.ManageServers, About: "Moves all copies off the disk while their volumes stay in use.", Subjects: []string{"disk", "server"},
		plan: planDrain("drain"),
	},
	"undrain-disk": {
		Verb: "Undrain", right: access.ManageServers, About: "The disk accepts copies again.", Subjects: []string{"disk", "server"},
		plan: planDrain("undrain"),
	},
	"cordon": {
		Verb: "Cordon", right: access.ManageServers, About: "The server gets no new copies, unless a command names the server.", Subjects: []string{"server"},
		Fields: []field{maintenanceField},
		plan:   planCordon("cordon"),
	},
	"uncordon": {
		Verb: "Uncordon", right: access.ManageServers, About: "Ends the server's cordon, maintenance and drain.", Subjects: []string{"server"},
		plan: planCordon("uncordon"),
	},
}

// offeredTo returns a copy of the action without the fields for which the user lacks the right.
func (a action) offeredTo(u user) *action {
	if u.decide(access.Override) != nil {
		a.Overrides = nil
	}
	if u.decide(access.NamePath) != nil {
		a.More = slices.DeleteFunc(slices.Clone(a.More), func(f field) bool { return f.Name == option.Image })
	}
	return &a
}

// form is an action with the values entered so far.
type form struct {
	Action      *action
	Values      url.Values
	Volume      *client.ClusterVolume // the volume that the command acts on, or nil
	Title, Back string
	Confirm     string        // the name that the user types to confirm a dangerous command: the volume's, or else the cluster's
	Patterns    []string      // the names that the user can give to a new volume; nil if the user can give any name
	Current     option.Values // the volume's options, if the command changes them
	Error       client.Advice
}

// newForm returns the form that values describe, or an error page if its command, volume or server does not exist,
// or if the user may not run the command.
func newForm(r *http.Request, now *sample, values url.Values) (*form, *frame) {
	a := actions[values.Get("do")]
	if a == nil {
		return nil, failure(r, now, http.StatusNotFound, fmt.Sprintf("There is no command %q.", values.Get("do")))
	}
	u := userOf(r)
	if err := u.decide(a.right); err != nil {
		return nil, failure(r, now, http.StatusForbidden, err.Error())
	}
	f := &form{Action: a.offeredTo(u), Values: values, Title: a.title, Back: "./", Confirm: now.status.Cluster}
	if u.Limited() && slices.Contains([]access.Action{access.Create, access.Clone, access.Restore}, a.right) && len(a.Fields) > 0 { // the form asks for a new name
		for _, project := range now.status.Projects {
			f.Patterns = append(f.Patterns, project.Patterns...)
		}
	}
	for i, kind := range a.Subjects {
		name := values.Get(kind)
		switch kind { // the dry run checks that other subjects, such as a disk, exist
		case "volume":
			f.Volume = now.status.ClusterVolume(name)
			if f.Volume == nil {
				return nil, noVolume(r, now, name)
			}
			f.Confirm = f.Volume.Name
		case "server":
			if now.servers[name] == nil {
				return nil, noServer(r, now, name)
			}
		case "source":
			f.Title = fmt.Sprintf("%s the backup %.8s", a.Verb, name)
			f.Back = "?archive"
			continue
		}
		f.Back = link(kind, name)
		if i == 0 {
			f.Title = a.Verb + " " + name
		} else {
			f.Title += map[bool]string{true: " for ", false: " of "}[a.Subjects[0] == "server"] + name
		}
	}
	return f, nil
}

// link returns the address of the page of a volume or server.
func link(kind, name string) string { return "?" + kind + "=" + url.QueryEscape(name) }

// showForm returns a form, with the error of its dry run if there was one.
func (p *Pages) showForm(r *http.Request, now *sample, values url.Values, refusal error) *frame {
	f, missing := newForm(r, now, values)
	if missing != nil {
		return missing
	}
	if second, err := strconv.ParseInt(values.Get("second"), 10, 64); err == nil { // from the timeline's slider
		viewers, _ := viewersNow(values) // the offset makes any zone right
		values.Set("at", time.Unix(second, 0).In(viewers.Location()).Format(time.RFC3339))
	}
	if f.Action.right == access.Set {
		if st := p.volumeDetail(r.Context(), now, f.Volume).members[f.Volume.Server]; st != nil {
			f.Current = option.OfStatus(st)
		}
	}
	page := newFrame(r, now, "form", f.Title, f)
	if refusal != nil {
		f.Error = f.explain(refusal)
		page.status = http.StatusUnprocessableEntity
		return page
	}
	for _, o := range f.Action.Overrides {
		values.Del(o.Name) // a link must not disable a safeguard
	}
	return page
}

// UsesMore reports whether one of the initially hidden fields (action.More) has a value.
func (f *form) UsesMore() bool {
	return slices.ContainsFunc(f.Action.More, func(m field) bool { return f.Values.Get(m.Name) != "" })
}

// Edit returns a link that reopens the form with the values entered so far.
func (f *form) Edit() string { return "?" + f.Values.Encode() }
