package standby_test

import (
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// ledger keeps what clients saw, by name and time. It knows no volume's id (promise 15).
type ledger struct {
	now       map[string]view // the names in force
	sightings []sighting      // oldest first
	secured   int             // the archive had all that the sightings before this index show
	// earlier holds the contents that each name has had since then. The loss of a site may leave any of them.
	earlier map[string][]stamps
	ever    map[stamps]bool // every content that a client could have read
	// contested is set while a lost site may have volumes that nobody here knows of.
	contested bool
}

// view is what the clients of one name see.
type view struct {
	content stamps
	based   bool // the archive has a base of the volume behind the name
}

// sighting is the ledger at one instant.
type sighting struct {
	at        string
	names     map[string]view
	earlier   map[string][]stamps
	unsent    bool // the site was lost before the archive surely had all of it
	contested bool
}

func newLedger() *ledger {
	return &ledger{now: map[string]view{}, earlier: map[string][]stamps{}, ever: map[stamps]bool{"": true}}
}

func (l *ledger) names() []string { return slices.Sorted(maps.Keys(l.now)) }

// see notes a name's new content.
func (l *ledger) see(name string, content stamps) {
	l.now[name] = view{content, l.now[name].based}
	l.earlier[name], l.ever[content] = append(slices.Clip(l.earlier[name]), content), true
}

// replace notes that another volume now stands behind a name, or the same one after a time as a standby.
func (l *ledger) replace(name string, content stamps) {
	delete(l.now, name)
	l.see(name, content)
}

func (l *ledger) rename(from, to string) {
	l.now[to], l.earlier[to] = l.now[from], slices.Concat(l.earlier[to], l.earlier[from])
	delete(l.now, from)
}

// sight notes the present instant, and takes three seconds.
func (l *ledger) sight() {
	l.sightings = append(l.sightings, sighting{at: instant(), names: maps.Clone(l.now), earlier: maps.Clone(l.earlier), contested: l.contested})
}

// secure notes that the archive has everything.
func (l *ledger) secure() {
	l.secured, l.earlier = len(l.sightings), map[string][]stamps{}
	for name, v := range l.now {
		l.now[name], l.earlier[name] = view{v.content, true}, []stamps{v.content}
	}
}

// lose notes that the archive may never get what has happened since secure, or has lost the sightings from index first on.
func (l *ledger) lose(first int) {
	for i := first; i < len(l.sightings); i++ {
		l.sightings[i].unsent = true
	}
}

// judge returns what is wrong with the outcome of a restore of a name to the sighting's time, or "".
func (s *sighting) judge(name string, got stamps, r *client.FromArchiveReport, refusal error) string {
	want, existed := s.names[name]
	switch {
	case refusal != nil && existed && want.based && !s.unsent && !s.contested:
		return fmt.Sprintf("it is refused, although the archive has %v: %v", want.content, refusal)
	case refusal != nil, existed && got == want.content:
		return ""
	case !existed && (len(r.Remarks) > 0 || s.unsent || s.contested): // it says which volume it has taken instead
		return ""
	case !existed:
		return fmt.Sprintf("it gives %v without a word, although no volume had the name then", got)
	case s.unsent && (got == "" || slices.Contains(s.earlier[name], got)), !want.based && r.Baseless != "":
		return ""
	}
	return fmt.Sprintf("it gives %v of volume %.8s, but the clients of that name saw %v", got, r.SourceUUID, want.content)
}

// audit restores a name to the time of a sighting, at this site.
func (s *site) audit(l *ledger, then *sighting, name string) (refused bool) {
	s.w.t.Helper()
	got, r, err := s.restore(name, then.at)
	s.w.logf("%s restores %s at %s: %v from %.8s, %v", s.name, name, then.at, got, r.SourceUUID, err)
	if wrong := then.judge(name, got, &r, err); wrong != "" || !l.ever[got] {
		s.w.t.Fatalf("site %s, restore of %s to %s: %s\n%+v\n%+v", s.name, name, then.at, wrong, r, *then)
	}
	return err != nil
}
