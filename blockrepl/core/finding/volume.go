package finding

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// KindOfState returns the kind of a finding that explains a volume's state, and has no more specific kind.
func KindOfState(state client.VolumeState) client.FindingKind {
	if state == client.StateHealthy {
		return Note
	}
	return client.FindingKind(state)
}

// SeverityOfState returns the severity of the findings that explain a volume's state.
func SeverityOfState(state client.VolumeState) client.Severity {
	switch state {
	case client.StateHealthy:
		return client.SeverityHint
	case client.StateSplitBrain:
		return client.SeverityCritical
	}
	return client.SeverityError
}

// KindOfStandby returns the kind of the findings about a standby or a superseded volume. s may be nil.
func KindOfStandby(s *client.StandbyStatus) client.FindingKind {
	switch {
	case s == nil:
	case s.State == client.StandbySuperseded:
		return Superseded
	case s.WantedName != "":
		return MissingStandby
	case s.Late:
		return LateStandby
	}
	return Note
}

// AboutVolume returns a copy of the list with the volume as its subject, and with the severities that follow its state.
func (l List) AboutVolume(name string, state client.VolumeState) List {
	l = slices.Clone(l)
	for i, f := range l {
		if Describe(f.Kind).FollowsState || f.Severity == "" {
			f.Severity = SeverityOfState(state)
		}
		l[i] = About(f, client.SubjectVolume, name)
	}
	return l
}

// SetCopy stores the findings of a volume as one server sees it, and renders its texts. v.State must be final.
func SetCopy(v *client.VolumeStatus, l List) {
	v.Findings = l.AboutVolume(v.Name, v.State)
	v.Reason = l.Reason()
	v.LocalReason = l.Local().Reason()
	v.Next = l.Next().Text
}

// SetVolume is like SetCopy for the cluster's view of a volume.
func SetVolume(v *client.ClusterVolume, l List) {
	v.Findings = l.AboutVolume(v.Name, v.State)
	v.Reason = l.Reason()
	v.Reasons = l.Reasons()
	v.Next = l.Next().Text
}

// OfCopy returns the findings of a volume as one server sees it. The text from a server of 0.5.0 is one finding.
func OfCopy(v *client.VolumeStatus) List {
	return OfVolume(&client.ClusterVolume{Name: v.Name, State: v.State, Reason: v.Reason, Next: v.Next, Findings: v.Findings})
}

// OfVolume is like OfCopy for the cluster's view of a volume.
func OfVolume(v *client.ClusterVolume) List {
	if len(v.Findings) > 0 || v.Reason == "" && v.Next == "" {
		return slices.Clone(v.Findings)
	}
	return FromReasons(v.State, v.Reason, v.Reasons).Advised(v.State, Quote(v.Next)).AboutVolume(v.Name, v.State)
}

// Advised returns the list with next as its first advice. That is for advice which answers a volume's state as a whole.
func (l List) Advised(state client.VolumeState, next client.Advice) List {
	switch {
	case next.Text == "" || next.Text == l.Next().Text:
		return l
	case len(l) == 0:
		return List{New(KindOfState(state), "", next)}
	}
	l = slices.Clone(l)
	l[0].Next = next
	return l
}

// Reasons renders the findings in the form of release 0.5.0. It returns nil if that release knows none of their kinds.
func (l List) Reasons() (reasons []client.Reason) {
	if !l.Has(Disk) && !l.Has(OutOfSync) {
		return nil
	}
	for _, f := range l {
		r := client.Reason{Text: f.Text}
		switch f.Kind {
		case Disk:
			r = client.Reason{Kind: client.ReasonDisk, Server: f.Server, Disk: f.Disk, Text: f.Text, Next: f.Next.Text}
		case OutOfSync:
			r = client.Reason{Kind: client.ReasonOutOfSync, Server: f.Server, Text: f.Text}
		}
		reasons = append(reasons, r)
	}
	return reasons
}

// FromReasons converts a text of release 0.5.0 into at least one finding. parts are the text's parts, if it has any.
func FromReasons(state client.VolumeState, text string, parts []client.Reason) (l List) {
	if len(parts) == 0 {
		parts = []client.Reason{{Text: text}}
	}
	for _, r := range parts {
		kind := client.FindingKind(r.Kind)
		if kind == "" {
			kind = KindOfState(state)
		}
		f := New(kind, r.Text, Quote(r.Next))
		f.Server = r.Server
		f.Disk = r.Disk
		l = append(l, f)
	}
	return l
}
