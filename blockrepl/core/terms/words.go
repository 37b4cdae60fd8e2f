package terms

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Comes from: resolve.go and names.go. Does: words their refusals and notes. Goes to: the operator.

// The kinds of a Refusal.
var (
	ErrSeveral = errors.New("several volumes of the archive have this name")
	ErrNone    = errors.New("the archive has no such volume or snapshot")
)

// Refusal says why a query has no answer. It matches ErrSeveral or ErrNone.
type Refusal struct {
	// Candidates are the terms that the user may have meant. There are none if no volume ever had the name.
	Candidates []Term

	kind error
	text string
}

func (r *Refusal) Error() string { return r.text }

// Is reports whether target is the refusal's kind.
func (r *Refusal) Is(target error) bool { return target == r.kind }

// listedMax bounds the candidates or snapshots that a message names.
const listedMax = 20

// Some joins the last listedMax names for a message, and says how many it has left out. It returns "none" for an empty
// list.
func Some(names []string, separator string) string {
	if n := len(names) - listedMax; n > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[n:], separator), n)
	}
	return cmp.Or(strings.Join(names, separator), "none")
}

func (h *History) refuse(kind error, reason string, candidates []*Term) error {
	candidates = slices.SortedStableFunc(slices.Values(candidates), func(a, b *Term) int { return a.From.Compare(b.From) })
	var lines []string
	for _, t := range candidates {
		lines = append(lines, h.describe(t))
	}
	if len(lines) > 0 {
		reason += ": " + Some(lines, "; ") + "; use the ID of the one you mean (`blockrepl backup restore` takes it as --source ID)"
	}
	return &Refusal{values(candidates), kind, reason}
}

func (h *History) describe(t *Term) string {
	v := h.volumes[t.Volume]
	format := h.words.FormatTime
	text := fmt.Sprintf("%.8s, called %s", t.Volume, t.Name)
	if !t.From.IsZero() && t.namedBy.IsZero() {
		text += " from " + format(t.From)
	}
	if t.Lasts() {
		return text + ", last seen " + format(v.Seen)
	}
	return text + " until " + format(t.Until)
}

func (h *History) several(q Query, candidates []*Term) error {
	if q.Time.IsZero() {
		return h.refuse(ErrSeveral, ErrSeveral.Error(), candidates)
	}
	return h.refuse(ErrSeveral, fmt.Sprintf("%v at %s", ErrSeveral, h.words.FormatTime(q.Time)), candidates)
}

func (h *History) none(q Query, candidates []*Term) error {
	what := fmt.Sprintf("no volume %q", q.Name)
	if q.Name == "" {
		what = "no such volume"
	}
	switch {
	case len(candidates) == 0:
		return h.refuse(ErrNone, "the archive has "+what, nil)
	case q.Time.IsZero():
		return h.refuse(ErrNone, fmt.Sprintf("the archive has %s now, but had one earlier", what), candidates)
	}
	return h.refuse(ErrNone, fmt.Sprintf("the archive has %s as of %s, only at other times", what, h.words.FormatTime(q.Time)), candidates)
}

// doubt returns the refusal for a query's time at which a standby at another site may have been serving in place of t's
// volume.
func (h *History) doubt(q Query, t *Term) error {
	candidates := []*Term{t}
	for _, v := range h.list {
		if v.ID != t.Volume && v.family == h.volumes[t.Volume].family {
			candidates = append(candidates, v.last())
		}
	}
	return h.refuse(ErrSeveral, fmt.Sprintf("at %s, %s may have run at another site, whose backups can be in another archive; this archive has", h.words.FormatTime(q.Time), t.Name), candidates)
}

// hidden returns the refusal for a name that a volume outside the reader's projects has taken over from t's volume.
func (h *History) hidden(t *Term) error {
	return h.refuse(ErrSeveral, fmt.Sprintf("from %s on, %s ran as a volume outside your projects, for example at another site, so ask an admin for this restore; your projects have only",
		h.words.FormatTime(t.hiddenEnd), t.Name), []*Term{t})
}

// outdated returns the refusal for a time at which the name had passed to another volume, unknown to the archive.
func (h *History) outdated(q Query, t *Term) error {
	return h.refuse(ErrSeveral, fmt.Sprintf("at %s, another volume of this cluster was called %s, and its backups can be in another archive; this archive has",
		h.words.FormatTime(q.Time), q.Name), []*Term{t})
}

func (h *History) unrecorded(q Query, t *Term, then string, rivals []*Term) error {
	return h.refuse(ErrSeveral, fmt.Sprintf("release 0.4.0 and older did not record which volume was called %s at %s, and %.8s was called %s before then; these volumes were renamed",
		t.Name, h.words.FormatTime(q.Time), t.Volume, then), append([]*Term{t}, rivals...))
}

func (h *History) noSnapshot(t *Term, name string) error {
	var names []string
	for _, s := range h.volumes[t.Volume].Snapshots {
		names = append(names, s.Name)
	}
	return &Refusal{[]Term{*t}, ErrNone, fmt.Sprintf("the archive has no snapshot %q of volume %s; it has %s", name, t.Name, Some(names, ", "))}
}

func (h *History) noteEmpty(t *Term) string {
	return fmt.Sprintf("the volume that is called %s now, %.8s, was never written, so this is the earlier volume of that name", t.Name, t.Volume)
}

func (h *History) noteOtherName(q Query, t *Term) string {
	return fmt.Sprintf("no volume was called %s at %s, so this is %.8s, which was called %s then", q.Name, h.words.FormatTime(q.Time), t.Volume, t.Name)
}

func (h *History) noteRemoved(t *Term) string {
	return fmt.Sprintf("%s did not exist at that time, so this is its state when it was removed, at %s", t.Name, h.words.FormatTime(t.Until))
}

func (h *History) noteRestoredAndRemoved(t, earlier *Term) string {
	return fmt.Sprintf("this is the %s that was restored at %s, and removed later; for the volume that it replaced, use --source %.8s",
		t.Name, h.words.FormatTime(t.Content.Time), earlier.Volume)
}

func (h *History) noteReplaced(t *Term, by *volume) string {
	return fmt.Sprintf("%.8s of cluster %s took the place of %.8s at %s; for its data, use --source %.8[1]s", by.ID, by.Cluster, t.Volume, h.words.FormatTime(t.Until))
}

func (h *History) noteOriginal(restored, original *Term) string {
	return fmt.Sprintf("this is the %s that was restored at %s; its original kept running; for the original, use --source %.8s",
		restored.Name, h.words.FormatTime(restored.From), original.Volume)
}

func (h *History) noteCopies(t *Term, copies []*Term) string {
	var lines []string
	for _, o := range copies {
		lines = append(lines, fmt.Sprintf("--source %.8s (cluster %s, from %s)", o.Volume, h.volumes[o.Volume].Cluster, h.words.FormatTime(o.From)))
	}
	return fmt.Sprintf("a restored copy of %s ran beside this volume; if the clients moved to the copy, use %s", t.Name, Some(lines, " or "))
}

func (h *History) noteElsewhere(v *volume) string {
	return fmt.Sprintf("cluster %s activated a standby of %.8s at %s; the writes to that volume, %.8s, are not in this archive",
		v.absentSuccessor.of.Cluster, v.ID, h.words.FormatTime(v.absentSuccessor.Time), v.absentSuccessor.of.ID)
}

func (h *History) noteOtherSide(t *Term) string {
	return fmt.Sprintf("%.8s of cluster %s was still running after the activation at %s; for the data that its clients wrote since, use --source %.8[1]s",
		t.Volume, h.volumes[t.Volume].Cluster, h.words.FormatTime(t.Until))
}

func (h *History) whyTooYoung(first *Term, at time.Time) string {
	switch {
	case h.continuesAbsent(first, at):
		return ""
	case first.Content.Cause.continues():
		return fmt.Sprintf("it was %s later, at %s", first.Content.Cause, h.words.FormatTime(first.From))
	}
	return "it was created later, at " + h.words.FormatTime(first.From)
}

func (h *History) whyEnded(t *Term, at time.Time) string {
	v := h.volumes[t.Volume]
	switch {
	case at.IsZero() && !v.replacedBy.IsZero():
		return fmt.Sprintf("the later volume %.8s has taken its place", v.replacedBy)
	case !t.endedBy.IsZero():
		return fmt.Sprintf("the later volume %.8s has taken its place", t.endedBy)
	}
	return "it was removed at " + h.words.FormatTime(t.Until)
}
