package commands

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

// Comes from: a status response. Does: formats it with problems first, and groups volumes that share a
// problem. Goes to: standard output or the live screen.

// page holds the settings with which the status is rendered.
type page struct {
	width  int // of the terminal; 0: lines are not broken
	colour bool
	rates  map[string]overview.Rate // I/O rates by volume name; nil unless --watch is set
}

func (p *page) paint(text, colour string) string {
	if !p.colour {
		return text
	}
	return term.Paint(text, colour)
}

// note wraps text, starting the first line with prefix and indenting the others to match.
func (p *page) note(prefix, text, colour string) (lines []string) {
	for i, part := range term.Wrap(text, p.width-len(prefix)) {
		if i > 0 {
			prefix = strings.Repeat(" ", len(prefix))
		}
		lines = append(lines, prefix+p.paint(part, colour))
	}
	return lines
}

// lines renders the whole status.
func (s *statusResponse) lines(p *page) []string {
	found := concern.Of(&s.ClusterStatus)
	certificates := p.findingLines(found.Only(finding.ExpiredCertificate, finding.DueCertificate, finding.ExpiringCertificate, finding.OldClients))
	quotas := p.findingLines(found.Only(finding.OverQuota))
	notes := p.findingLines(found.Only(finding.UnmetArchiveSetting, finding.DifferentArchive, finding.Incomplete))
	switch {
	case !s.isCluster():
		return slices.Concat(serverLines(&s.Status, p), s.standbyLines(), certificates)
	case s.volume != "":
		return slices.Concat(s.detail(p), s.shareLines(p), s.standbyLines(), quotas, certificates)
	}
	return slices.Concat(s.head(p), s.volumes(p), s.shareLines(p), s.standbyLines(), notes, s.capacityLines(p), quotas, certificates)
}

func serverLines(st *client.Status, p *page) []string {
	var b bytes.Buffer
	renderStatus(&b, st, p.colour)
	var lines []string
	for line := range strings.SplitSeq(strings.TrimSuffix(b.String(), "\n"), "\n") {
		lines = append(lines, term.Fold(line, p.width)...)
	}
	return lines
}

// head renders the top of the status: the summary line and the table of servers.
func (s *statusResponse) head(p *page) []string {
	list := slices.Clone(s.Servers)
	if len(list) > smallCluster && !s.all {
		list = slices.DeleteFunc(list, func(v client.ServerStatus) bool {
			return serverColour(&v) == term.Green && !v.Draining && !v.Closed() && v.Server != s.filter.Server
		})
	}
	slices.SortStableFunc(list, func(a, b client.ServerStatus) int {
		return cmp.Compare(serverBadness(&a), serverBadness(&b))
	})
	t := term.NewTable(nil)
	t.Row("SERVER", "STATE", "VERSION", "FREE", "LEADS")
	for i := range list {
		t.Row(p.serverRow(&list[i])...)
	}
	rows := t.Lines()
	lines := []string{p.paint(s.summary(), term.Bold)}
	if len(list) > 0 {
		lines = append(lines, rows[0])
	}
	hurt := overview.HurtByDisks(&s.ClusterStatus)
	for i, v := range list {
		lines = append(lines, rows[i+1])
		lines = append(lines, p.note("  ! ", v.Reason, serverColour(&v))...)
		lines = append(lines, p.note("    ", affectsText(hurt[v.Server]), "")...)
		lines = append(lines, p.note("    next: ", v.Next, term.Bold)...)
	}
	if n := len(s.Servers) - len(list); n > 0 {
		lines = append(lines, term.Count(uint64(n), "healthy server")+"; to list them: "+finding.Run("server list").Text)
	}
	return lines
}

// affectsText names the first ten volumes that a server's problem affects, or returns "" if there are none.
func affectsText(volumes []string) string {
	if len(volumes) == 0 {
		return ""
	}
	return "affects " + units.Some(volumes, 10)
}

// serverBadness is a sort key that puts the worst state first.
func serverBadness(v *client.ServerStatus) int { return slices.Index(worstFirst, serverColour(v)) }

// volumeBadness is a sort key that puts the volumes with the worst state first.
func volumeBadness(s client.VolumeState) int { return slices.Index(worstFirst, volumeColour(s)) }

var worstFirst = []string{term.Red, term.Yellow, term.Green}

func (p *page) serverRow(v *client.ServerStatus) []string {
	state := p.paint(serverState(v), serverColour(v))
	if !v.Answers {
		return []string{v.Server, state, "", "", ""}
	}
	return []string{v.Server, state, v.Version, freeText(v), fmt.Sprintf("%d of %d", v.Leads, v.Volumes)}
}

func serverState(v *client.ServerStatus) string {
	return strings.TrimSuffix(runState(v)+", "+wording.CordonText(v.Cordon), ", ")
}

// runState returns a server's state for the STATE column, such as "no answer" or "draining", without mentioning a
// cordon.
func runState(v *client.ServerStatus) string {
	switch {
	case v.Linked:
		return "not asked"
	case !v.Answers:
		return "no answer"
	case len(v.Lost) > 0:
		return "came back empty"
	case v.Draining && v.Volumes == 0 && v.Removed > 0:
		return fmt.Sprintf("keeps %d removed", v.Removed)
	case v.Draining && v.Volumes == 0:
		return "drained"
	case v.Draining:
		return "draining"
	case v.OnlyProjects != nil:
		return "door for project " + strings.Join(v.OnlyProjects, ",") + ", up " + units.Uptime(v.UpSeconds)
	case v.OnlyVolumes != nil:
		return "door for " + strings.Join(v.OnlyVolumes, ",") + ", up " + units.Uptime(v.UpSeconds)
	case v.Door:
		return "door, up " + units.Uptime(v.UpSeconds)
	case v.UpSeconds == 0: // the server has just started
		return "up"
	}
	return "up " + units.Uptime(v.UpSeconds)
}

func serverColour(v *client.ServerStatus) string {
	switch {
	case !v.Runs():
		return term.Red
	case v.Reason != "":
		return term.Yellow
	}
	return term.Green
}

// summary returns the one-line overview.
func (s *statusResponse) summary() string {
	var away, ill int
	for i := range s.Servers {
		if !s.Servers[i].Runs() {
			away++
		}
	}
	for i := range s.ClusterVolumes {
		if s.ClusterVolumes[i].State != client.StateHealthy {
			ill++
		}
	}
	servers := term.Count(uint64(len(s.Servers)), "server")
	volumes := term.Count(uint64(len(s.ClusterVolumes)), "volume")
	if away > 0 {
		servers = fmt.Sprintf("%d of %s answer", len(s.Servers)-away, servers)
	}
	switch {
	case len(s.ClusterVolumes) == 0 && s.Incomplete != "":
		volumes = "its volumes are unknown"
	case len(s.ClusterVolumes) == 0:
		volumes = "no volumes"
	case len(s.ClusterVolumes) == 1:
		volumes += ", " + string(s.ClusterVolumes[0].State)
	case ill == 0:
		volumes += ", all healthy"
	case ill == 1:
		volumes = fmt.Sprintf("1 of %s is not healthy", volumes)
	default:
		volumes = fmt.Sprintf("%d of %s are not healthy", ill, volumes)
	}
	volumes += concern.Of(&s.ClusterStatus).Summary()
	if s.filters() {
		return fmt.Sprintf("cluster %s: %s; selected: %s", s.Cluster, servers, volumes)
	}
	return fmt.Sprintf("cluster %s: %s, %s", s.Cluster, servers, volumes)
}

// labelColumn is the position of the LABEL column in the table of volumes. It comes right after the name and the state,
// so that a narrow screen cuts off the figures and not the label.
const labelColumn = 2

// volumes renders the table of volumes. Volumes with the same problem are grouped above its reason.
func (s *statusResponse) volumes(p *page) (lines []string) {
	if len(s.ClusterVolumes) == 0 && s.Incomplete != "" {
		return nil
	}
	if len(s.ClusterVolumes) == 0 {
		return []string{s.noVolumes("to make a volume: " + finding.Run("volume create", "NAME", "SIZE").Text)}
	}
	groups := overview.Groups(&s.ClusterStatus, p.rates != nil)
	t := term.NewTable(nil)
	titles := p.titles()
	if slices.ContainsFunc(s.ClusterVolumes, func(v client.ClusterVolume) bool { return v.Label != "" }) {
		titles = slices.Insert(titles, labelColumn, "LABEL")
	}
	t.Row(titles...)
	for _, g := range groups {
		for _, v := range g.Volumes[:s.shown(p, &g)] {
			row := p.row(v)
			if len(row) < len(titles) {
				row = slices.Insert(row, labelColumn, cmp.Or(v.Label, "-"))
			}
			t.Row(row...)
		}
	}
	rows := t.Lines()
	if len(rows) > 1 {
		lines = append(lines, rows[0])
		rows = rows[1:]
	}
	for _, g := range groups {
		n := s.shown(p, &g)
		lines = append(lines, rows[:n]...)
		rows = rows[n:]
		if n < len(g.Volumes) {
			lines = append(lines, foldedLine(n, len(g.Volumes), g.Volumes[0].State))
		}
		lines = append(lines, p.notes(&g)...)
	}
	return lines
}

// shown returns how many volumes of a group get their own row in the table. The others are folded into one summary
// line.
func (s *statusResponse) shown(p *page, g *overview.VolumeGroup) int {
	n := len(g.Volumes)
	switch {
	case p.rates != nil: // the live view shows each volume's traffic, as far as the screen reaches
		return n
	case !s.foldsVolumes(len(s.ClusterVolumes), len(s.Servers), p.width), n <= rowsPerProblem+1:
		return n
	case g.Reason != "" || g.Volumes[0].State != client.StateHealthy:
		return rowsPerProblem
	}
	return 0
}

// notesMax bounds the extra notes below a group of volumes.
const notesMax = 5

// notes renders the lines below a group of volumes: the reason for their state, the advice, and extra notes.
func (p *page) notes(g *overview.VolumeGroup) (lines []string) {
	lines = append(lines, p.note("  ! ", g.Reason, volumeColour(g.Volumes[0].State))...)
	lines = append(lines, p.note("    next: ", g.Next.Text, term.Bold)...)
	var more []string
	for _, v := range g.Volumes {
		more = append(more, extraNotes(v)...)
	}
	for i, text := range more {
		if i == notesMax {
			lines = append(lines, fmt.Sprintf("    and %d more like these", len(more)-i))
			break
		}
		lines = append(lines, p.note("    ", text, "")...)
	}
	return lines
}

// extraNotes returns a volume's extra notes: I/O limits that are delaying requests, running resyncs, quarantined
// records, and a hint.
func extraNotes(v *client.ClusterVolume) (texts []string) {
	if text := limitText(v.Limits); text != "" {
		texts = append(texts, v.Name+": "+text)
	}
	for _, r := range v.Resyncs {
		texts = append(texts, fmt.Sprintf("%s: resync of %s from %s: %s of %s compared, %s left", v.Name, r.Server, r.Source, units.Bytes(r.DoneBytes),
			units.Bytes(r.TotalBytes), term.HumanDuration(time.Duration(r.LeftSeconds*float64(time.Second)))))
	}
	for _, q := range v.Quarantines {
		texts = append(texts, fmt.Sprintf("%s: quarantine %s on %s: records %d to %d of epoch %s are set aside", v.Name, q.ID, q.Server, q.First, q.Last, q.Epoch))
	}
	if v.Hint != "" {
		texts = append(texts, "hint for "+v.Name+": "+v.Hint)
	}
	return texts
}

func (p *page) titles() []string {
	if p.rates != nil {
		return []string{"VOLUME", "STATE", "MASTER", "IN SYNC", "WRITES/S", "READS/S", "BYTES/S", "SLOWEST"}
	}
	return []string{"VOLUME", "STATE", "SIZE", "MASTER", "IN SYNC", "CLIENTS", "SLOWEST"}
}

func (p *page) row(v *client.ClusterVolume) []string {
	state := p.paint(stateText(v.State, v.Standby.StateOrNone()), volumeColour(v.State))
	master := cmp.Or(v.Master, "none")
	inSync := term.OrNone(strings.Join(v.InSync, " "))
	slowest := "-"
	if w := v.Slowest; w != nil {
		slowest = w.Server + " " + milliText(w.MedianMilli)
	}
	if p.rates == nil {
		return []string{v.Name, state, units.Bytes(v.SizeBytes), master, inSync, clientsText(v), slowest}
	}
	writes, reads, bytes := p.rateTexts(v.Name)
	return []string{v.Name, state, master, inSync, writes, reads, bytes, slowest}
}

// rateTexts formats a volume's rates per second, or "-" until they are known.
func (p *page) rateTexts(volume string) (writes, reads, bytes string) {
	r, known := p.rates[volume]
	if !known {
		return "-", "-", "-"
	}
	whole := func(n float64) string { return strconv.FormatFloat(n, 'f', 0, 64) }
	return whole(r.Writes), whole(r.Reads), units.Bytes(int64(r.ReadBytes + r.WrittenBytes))
}

func milliText(ms float64) string {
	if ms < 10 {
		return strconv.FormatFloat(ms, 'f', 1, 64) + " ms"
	}
	return strconv.FormatFloat(ms, 'f', 0, 64) + " ms"
}

// clientsText returns the name of the client that holds the volume for writing. If there is none, it returns the number
// of connections, or "-" for 0.
func clientsText(v *client.ClusterVolume) string {
	switch n := v.Clients(); {
	case v.Holder != "":
		return holderText(v.Holder, v.HolderHosts)
	case n > 0:
		return strconv.Itoa(n)
	}
	return "-"
}

// holderText names a volume's holder with its host, unless the name shows the host already.
func holderText(name string, hosts []string) string {
	on := strings.Join(hosts, " and ")
	if on == "" || on == name || strings.HasSuffix(name, "@"+on) {
		return name
	}
	return name + " on " + on
}

// detail renders the master's full view of the requested volume.
func (s *statusResponse) detail(p *page) []string {
	v := &s.ClusterVolumes[0]
	if v.Detail == nil { // no server has reported details of the volume
		return slices.Concat(s.head(p), s.volumes(p))
	}
	st := client.Status{Cluster: s.Cluster, Server: v.Server, Version: s.Version, Volumes: []client.VolumeStatus{*v.Detail}}
	for i := range s.Servers {
		if s.Servers[i].Server == v.Server {
			st.Version = s.Servers[i].Version
		}
	}
	d := &st.Volumes[0]
	// Take the state from the cluster's view, which also reflects the other servers' reports.
	d.State = v.State
	finding.SetCopy(d, v.Findings)
	d.Resync = nil
	d.Quarantines = nil
	d.Limits = nil
	if d.Scrub != nil { // a witness shows no settings
		d.Settings = cmp.Or(d.Settings, &client.Settings{ScrubEverySeconds: int64(roster.DefaultScrubEvery.Seconds())})
	}
	lines := serverLines(&st, p)
	for _, text := range slices.Concat(extraNotes(v), copyTexts(v)) {
		lines = append(lines, p.note("  ", text, "")...)
	}
	for _, text := range unhealableTexts(capacity.Unhealable(&s.ClusterStatus)) {
		lines = append(lines, p.note("  ", text, term.Yellow)...)
	}
	for i := range v.Scrubs {
		lines = append(lines, p.note("  ", "copy on "+v.Scrubs[i].Server+": "+scrubText(&v.Scrubs[i].ScrubStatus, v.SizeBytes, time.Now()), "")...)
	}
	for _, c := range v.Served {
		if c.Clients > 0 {
			lines = append(lines, fmt.Sprintf("  %s at %s", term.Count(uint64(c.Clients), "connection"), c.Server))
		}
	}
	if _, known := p.rates[v.Name]; known {
		writes, reads, bytes := p.rateTexts(v.Name)
		lines = append(lines, fmt.Sprintf("  %s writes/s, %s reads/s, %s/s", writes, reads, bytes))
	}
	return lines
}

// incompleteStatusError returns the error for a volume that is not in the status but may exist, because the status is
// incomplete. It returns nil if the status is complete.
func incompleteStatusError(s *client.ClusterStatus, volume string) error {
	if s.Incomplete == "" {
		return nil
	}
	return &term.Failure{Code: term.ExitError, Err: fmt.Errorf("server %s cannot know whether there is a volume %s: %s", s.Server, volume, s.Incomplete)}
}
