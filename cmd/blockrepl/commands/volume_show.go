package commands

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
	"github.com/urfave/cli/v2"
)

func init() { register("volume", 30, volumeShowCommand) }

func volumeShowCommand() *cli.Command {
	return &cli.Command{
		Name:      "show",
		Usage:     "show everything about one volume",
		UsageText: "blockrepl volume show VOLUME [--all] [--json]",
		Description: `Prints the state, size, clients and backup of VOLUME; its members with their disks and scrubs;
all its options, as "blockrepl volume set" takes them; and its snapshots.

For a script that waits until a volume is healthy, use "blockrepl status VOLUME".

EXAMPLES:
   blockrepl volume show vol0
   blockrepl volume show vol0 --json | jq -r .options.iops

EXIT STATUS:
   0 shown, whatever its state   1 an error, or no such volume   2 wrong usage
   6 the server does not answer`,
		Flags:  adminFlags(&cli.BoolFlag{Name: "all", Usage: "also list the automatic snapshots of the history"}),
		Action: queryAction(oneVolume, volumeShow),
	}
}

// shownVolume is the output of `volume show`.
type shownVolume struct {
	client.ClusterVolume
	Options   option.Values         `json:"options"` // only the member options, if no server answers for the volume
	Snapshots []client.Snapshot     `json:"snapshots"`
	Attached  map[string][]string   `json:"clients"` // the attached clients, by the server that they use
	Backup    *client.ArchiveStatus `json:"backup,omitempty"`
	// At most one of Share and DormantShare is set; see client.ShareList.
	Share        *client.ShareStatus `json:"share,omitempty"`
	DormantShare *client.Share       `json:"dormant_share,omitempty"`
	// SnapshotsUnknown says why Snapshots and Attached are empty, or is "".
	SnapshotsUnknown string `json:"snapshots_unknown,omitempty"`
	// SnapshotsStale is set if no master has confirmed Snapshots, so that some may be missing or removed.
	SnapshotsStale bool `json:"snapshots_stale,omitempty"`
}

func volumeShow(ctx context.Context, c *cli.Context, a *client.Client) error {
	s := statusResponse{volume: c.Args().First()}
	if err := s.askMembers(ctx, a, false); err != nil {
		return err
	}
	if err := s.narrow(); err != nil {
		return err
	}
	if len(s.ClusterVolumes) != 1 {
		return fmt.Errorf("server %s does not report on the cluster; type: %v", s.Server, finding.Run("status", s.volume))
	}
	v := shownVolume{ClusterVolume: s.ClusterVolumes[0], Snapshots: []client.Snapshot{}, Attached: map[string][]string{}}
	v.Options = memberOptions(v.Roster, v.Master)
	if v.Detail != nil {
		v.Options = v.Options.With(option.OfStatus(v.Detail))
		v.Backup = v.Detail.Archive
	}
	if len(s.Shares) > 0 {
		v.Share = &s.Shares[0]
	} else if len(s.DormantShares) > 0 {
		v.DormantShare = &s.DormantShares[0]
	}
	a.Passed = nil
	list, err := a.ByID(v.UUID).Snapshots(ctx, v.Name)
	if err != nil {
		v.SnapshotsUnknown = err.Error()
	}
	v.Snapshots = append(v.Snapshots, slices.DeleteFunc(list.Snapshots, func(b client.Snapshot) bool { return b.Automatic && !c.Bool("all") })...)
	v.SnapshotsStale = list.Stale
	maps.Copy(v.Attached, list.Clients)
	return output(c, v, func(io.Writer) { v.print(c, &s.ClusterStatus) })
}

// memberOptions returns the options that would create a volume with these members.
func memberOptions(members []client.MemberStatus, master string) option.Values {
	ids := map[string][]string{}
	for _, m := range members {
		if m.Server == master {
			ids[m.Role] = slices.Insert(ids[m.Role], 0, m.Server)
		} else {
			ids[m.Role] = append(ids[m.Role], m.Server)
		}
	}
	list := func(role string) string { return cmp.Or(strings.Join(ids[role], ","), "none") }
	return option.Values{option.Copies: strconv.Itoa(len(ids[client.RoleCopy])), option.Servers: list(client.RoleCopy),
		option.Witnesses: list(client.RoleWitness), option.Async: list(client.RoleAsync)}
}

func (v *shownVolume) print(c *cli.Context, st *client.ClusterStatus) {
	w := c.App.Writer
	printFacts(w, v.facts(st))
	t := term.NewTable(w)
	t.Row("MEMBER", "ROLE", "STATE", "DISK", "USED", "SCRUB")
	for _, m := range v.Roster {
		t.Row(v.memberRow(m, st)...)
	}
	t.Flush()
	fmt.Fprintln(w)
	t = term.NewTable(w)
	t.Row("OPTION", "VALUE")
	for _, o := range option.All {
		if text, known := v.Options[o.Name]; known {
			t.Row(o.Name, text)
		}
	}
	t.Flush()
	fmt.Fprintln(w)
	switch {
	case v.SnapshotsUnknown != "":
		fmt.Fprintln(w, "the snapshots are unknown: "+v.SnapshotsUnknown)
	case len(v.Snapshots) == 0 && !v.SnapshotsStale:
		fmt.Fprintf(w, "no snapshots; to take one: %v\n", finding.Run("snapshot create", v.Name+"@NAME"))
	default:
		fmt.Fprintln(w, "SNAPSHOTS")
		printSnapshots(c, client.VolumeSnapshots{Volume: v.Name, Snapshots: v.Snapshots})
		if err := (&client.VolumeSnapshots{Volume: v.Name, Stale: v.SnapshotsStale}).CheckCurrent(); err != nil {
			fmt.Fprintln(w, err)
		}
	}
}

// facts returns the lines at the top of `volume show`, each as a title and a text. Lines with an empty text are not
// printed.
func (v *shownVolume) facts(st *client.ClusterStatus) [][2]string {
	list := [][2]string{{"volume", v.Name}, {"uuid", v.UUID}, {"project", projectFact(v.Project, st.Projects)},
		{"size", fmt.Sprintf("%s (%d bytes)", units.Bytes(v.SizeBytes), v.SizeBytes)},
		{"state", stateText(v.State, v.Standby.StateOrNone())}, {"standby", standbyFact(v.Standby)},
		{"reason", v.Reason}, {"next", v.Next}, {"master", cmp.Or(v.Master, "none")}, {"writer", holderText(v.Holder, v.HolderHosts)}}
	add := func(title string, texts ...string) {
		for _, text := range texts {
			list = append(list, [2]string{title, text})
		}
	}
	if v.Share != nil {
		add("share", shareFact(v.Share))
	} else if v.DormantShare != nil {
		add("share", sharetext.Dormant(v.DormantShare).Text)
	}
	for _, s := range v.Served {
		if s.Clients > 0 {
			add("clients", strings.TrimSuffix(fmt.Sprintf("%s at %s: %s", term.Count(uint64(s.Clients), "connection"), s.Server, someOf(v.Attached[s.Server])), ": "))
		}
	}
	if d := v.Detail; d != nil {
		if v.Clients() == 0 {
			add("clients", "none")
		}
		if len(d.Barred) > 0 {
			add("barred", someOf(d.Barred)+"; once a client's old VM or device is stopped: "+finding.Run("volume admit", v.Name, "CLIENT").Text)
		}
		add("journal", fmt.Sprintf("%s; %s", units.Bytes(d.JournalBytes), positionText(d)))
		add("backup", backupText(v.Backup))
		add("follow", d.NotFollowing)
		if d.History != nil {
			add("history", historyText(d.History))
		}
		if d.Work != nil {
			add("work", workText(d.Work))
		}
	}
	if v.Move != nil {
		add("move", moveText(v.Move))
	}
	add("note", extraNotes(&v.ClusterVolume)...)
	add("note", unhealableTexts(capacity.Unhealable(st))...)
	return list
}

func backupText(a *client.ArchiveStatus) string {
	if a == nil {
		return "none"
	}
	return a.Archive + ": " + strings.Join(slices.DeleteFunc([]string{archiveLag(a), archiveReach(a), a.Failure}, func(s string) bool { return s == "" }), "; ")
}

func (v *shownVolume) memberRow(m client.MemberStatus, st *client.ClusterStatus) []string {
	role := m.Role
	disk := "-"
	used := "-"
	scrub := "-"
	var state []string
	if m.Server == v.Master {
		role = "master"
	}
	if m.InSync {
		state = append(state, "in sync")
	} else if m.Role == client.RoleCopy {
		state = append(state, "out of sync")
	}
	for _, lag := range v.Lags {
		if lag.Server == m.Server {
			state = append(state, "behind "+units.Bytes(lag.Bytes))
		}
	}
	for i := range st.Servers {
		if s := &st.Servers[i]; s.Server == m.Server && (!s.Answers || s.Draining || s.Closed()) {
			state = append(state, serverState(s))
		}
	}
	for _, d := range v.Disks {
		if d.Server == m.Server {
			disk = d.Disk
			used = units.Bytes(d.UsedBytes)
		}
	}
	for _, s := range v.Scrubs {
		if s.Server == m.Server {
			scrub = scrubText(&s.ScrubStatus, v.SizeBytes, time.Now())
		}
	}
	return []string{m.Server, role, cmp.Or(strings.Join(state, ", "), "up"), disk, used, scrub}
}

// printFacts prints a table of the facts that have a value, and an empty line. A fact is a name and its value.
func printFacts(w io.Writer, facts [][2]string) {
	t := term.NewTable(w)
	for _, fact := range facts {
		if fact[1] != "" {
			t.Row(fact[0], fact[1])
		}
	}
	t.Flush()
	fmt.Fprintln(w)
}
