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
	v.Next = l.Next().Text
}

// SetVolume is like SetCopy for the cluster's view of a volume.
func SetVolume(v *client.ClusterVolume, l List) {
	v.Findings = l.AboutVolume(v.Name, v.State)
	v.Reason = l.Reason()
	v.Next = l.Next().Text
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
