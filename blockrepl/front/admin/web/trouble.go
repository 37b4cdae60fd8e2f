package web

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
)

const (
	// serversApart is the largest number of servers with the same kind of problem that get separate entries. More are
	// merged into one entry.
	serversApart = 3
	// troublesMax bounds the volumes' entries in the list of problems, and the Parts of one entry. The worst come
	// first.
	troublesMax = 12
	// namesMax bounds the names of servers or volumes that one problem shows.
	namesMax = 5
)

// trouble is a problem that needs the operator's attention.
type trouble struct {
	Of    string // what Names are: "volume" or "server"
	Names []string
	Kind  client.VolumeState // selects the entry's colour
	What  string
	Why   string
	Next  client.Advice
	// Degraded counts the volumes that the servers in Names leave degraded. Parts holds the entries of those volumes,
	// and of the single servers or volumes that were merged into this entry.
	Degraded int
	Parts    []*trouble
}

// Shown returns the first namesMax names of the affected servers or volumes.
func (t *trouble) Shown() []string { return t.Names[:min(len(t.Names), namesMax)] }

// More returns the number of names that Shown omits.
func (t *trouble) More() int { return max(0, len(t.Names)-namesMax) }

// troubles returns one entry per cause, and the number of volumes whose entries did not fit. Servers come
// first, since they cause the problems of volumes. A volume that blocks writes is never folded into its
// server's entry, because it needs a command of its own.
func troubles(servers []client.ServerStatus, groups []overview.VolumeGroup) (list []*trouble, more int) {
	var away, ailing []*trouble
	for _, s := range servers {
		t := &trouble{Of: "server", Names: []string{s.Server}, Kind: client.StateDegraded, What: "needs a look", Why: s.Reason, Next: concern.OfServer(&s).AllAdvice()}
		if !s.Runs() {
			away = append(away, t)
			t.Kind = client.StateFailed
			t.What = "no answer"
		} else if s.Reason != "" {
			ailing = append(ailing, t)
		}
	}
	away = foldServers(away)
	ailing = foldServers(ailing)
	var volumes []*trouble
	for _, g := range groups {
		first := g.Volumes[0]
		t := &trouble{Of: "volume", Why: g.Reason, Next: g.Next}
		t.Kind, t.What = toneOf(first)
		for _, v := range g.Volumes {
			t.Names = append(t.Names, v.Name)
		}
		if g.Cause != "" && g.Next.Text == "" && !slices.ContainsFunc(servers, func(s client.ServerStatus) bool { return s.Server == g.Cause }) {
			t.Why += "; the page of server " + g.Cause + " says why"
		}
		switch cause := causeOf(&g, away, ailing); {
		case g.Reason == "":
		case cause != nil:
			cause.Degraded += len(t.Names)
			if len(cause.Parts) < troublesMax {
				cause.Parts = append(cause.Parts, t)
			}
		case len(volumes) < troublesMax:
			volumes = append(volumes, t)
			if g.Next.Text != first.Next { // the group's advice has a placeholder instead of a volume's name
				t.Parts = eachVolume(g.Volumes)
			}
		default:
			more += len(t.Names)
		}
	}
	// Certificates come first, because an expired one keeps servers from answering.
	return slices.Concat(entriesOf(concern.OfCertificates(servers)), away, ailing, volumes), more
}

func blocksDrain(m *client.CopyMove) bool {
	return m != nil && m.State == client.MoveBlocked && m.Cause == roster.Drain.String()
}

// blockedDrains returns an entry for each of the servers whose drain, or that of a disk, cannot finish.
func blockedDrains(servers []client.ServerStatus, volumes []client.ClusterVolume) (list []*trouble) {
	blocked := map[string][]*client.CopyMove{}
	for i := range volumes {
		if m := volumes[i].Move; blocksDrain(m) {
			blocked[m.From] = append(blocked[m.From], m)
		}
	}
	for _, s := range servers {
		if moves := blocked[s.Server]; len(moves) > 0 {
			list = append(list, &trouble{Of: "server", Names: []string{s.Server}, Kind: client.StateDegraded, What: "drain is blocked",
				Why: fmt.Sprintf("%s cannot move; %s: %s", count(len(moves), "volume"), moves[0].Volume, moves[0].Reason), Next: moves[0].Advice})
		}
	}
	return foldServers(list)
}

// toneOf returns the colour and the label of a volume's entry. A volume whose copies are healthy may still need the
// operator.
func toneOf(v *client.ClusterVolume) (tone client.VolumeState, what string) {
	switch found := finding.List(v.Findings); {
	case v.State != client.StateHealthy || !concern.NeedsOperator(found):
		return v.State, string(v.State)
	case found.Has(finding.Superseded):
		return client.StateFailed, "superseded"
	case found.Has(finding.LateArchive):
		return client.StateDegraded, "backup is late"
	}
	return client.StateDegraded, "standby needs a look"
}

// clusterTroubles returns the entries for the findings that only the front page shows.
func clusterTroubles(found finding.List) []*trouble {
	return slices.Concat(
		entriesOf(found.Only(finding.UnmetArchiveSetting, finding.DifferentArchive)),
		entriesOf(found.Where(func(f client.Finding) bool { return f.Subject.Type == client.SubjectFollowed })),
		entriesOf(found.Only(finding.Incomplete)),
		entriesOf(found.Only(finding.OverQuota)),
		entriesOf(found.Only(finding.Unhealable)))
}

// severityTones has the colour of each severity.
var severityTones = map[client.Severity]client.VolumeState{
	client.SeverityHint:     client.StateHealthy,
	client.SeverityNotice:   client.StateDegraded,
	client.SeverityWarning:  client.StateDegraded,
	client.SeverityError:    client.StateFailed,
	client.SeverityCritical: client.StateFailed,
}

// entriesOf returns an entry for each of the first troublesMax findings.
func entriesOf(found finding.List) (list []*trouble) {
	for _, f := range found[:min(len(found), troublesMax)] {
		t := &trouble{Of: string(f.Subject.Type), Names: f.Subject.Names, Kind: severityTones[f.Severity], What: finding.Describe(f.Kind).Label, Why: f.Text, Next: f.Next}
		if f.Subject.Type != client.SubjectServer && f.Subject.Type != client.SubjectVolume { // it has no page to link to
			t.Of = strings.ReplaceAll(t.Of, "-", " ") + " " + strings.Join(t.Names, ", ")
			t.Names = nil
		}
		list = append(list, t)
	}
	return list
}

// eachVolume returns a separate entry for each volume, so that the suggested commands have the volume's name and can be
// pasted.
func eachVolume(volumes []*client.ClusterVolume) (list []*trouble) {
	for _, v := range volumes[:min(len(volumes), troublesMax)] {
		tone, what := toneOf(v)
		list = append(list, &trouble{Of: "volume", Names: []string{v.Name}, Kind: tone, What: what, Next: overview.NextOf(v)})
	}
	return list
}

// foldServers merges the entries of more than serversApart servers into one entry, as when a rack fails.
func foldServers(list []*trouble) []*trouble {
	if len(list) <= serversApart {
		return list
	}
	first := list[0]
	all := &trouble{Of: first.Of, Kind: first.Kind, What: first.What, Parts: slices.Clone(list[:serversApart+1]),
		Why: fmt.Sprintf("%d servers, for example %s: %s", len(list), first.Names[0], first.Why)}
	for _, t := range list {
		all.Names = append(all.Names, t.Names...)
	}
	return []*trouble{all}
}

// causeOf returns the entry of the server whose absence or failed disk leaves a group of volumes degraded, or nil.
func causeOf(g *overview.VolumeGroup, away, ailing []*trouble) *trouble {
	v := g.Volumes[0]
	for _, t := range away {
		lacks := func(m client.MemberStatus) bool { return !m.InSync && slices.Contains(t.Names, m.Server) }
		if v.State == client.StateDegraded && slices.ContainsFunc(v.Roster, lacks) {
			return t
		}
	}
	for _, t := range ailing {
		if v.State == client.StateDegraded && g.Next.Text == "" && slices.Contains(t.Names, g.Cause) {
			return t
		}
	}
	return nil
}
