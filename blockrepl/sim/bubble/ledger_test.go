package bubble

import (
	"fmt"
	"maps"
	"math"
	"slices"
)

// The ledger is what the users of a fleet know from the replies that they got, and from nothing else. The mutex of the
// trial guards all of it.

// fact is something that commands change, such as a volume's name.
type fact struct {
	now     []string // the last commands that succeeded have left one of these
	late    []string // a command that is under way, or whose outcome is unknown, may still set one of these
	version int      // grows with every change of the two
	done    int      // commands that have succeeded
}

func known(value string) *fact { return &fact{now: []string{value}} }

func (f *fact) may(value string) bool {
	return slices.Contains(f.now, value) || slices.Contains(f.late, value)
}

func (f *fact) values() []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(f.now, f.late))))
}

// is reports whether no other value is possible.
func (f *fact) is(value string) bool { return f.sure() && f.may(value) }
func (f *fact) sure() bool           { return len(f.values()) == 1 }

// outcome is what a command's exit status claims.
type outcome string

const (
	done    outcome = "done"
	refused outcome = "refused" // nothing has happened, or will
	unknown outcome = "unknown"
)

// change notes the start of a command that sets the fact, and returns the function that notes its end.
func (f *fact) change(value string) func(outcome) {
	before := f.done
	f.late = append(f.late, value)
	f.version++
	return func(o outcome) {
		if o == unknown {
			return
		}
		i := slices.Index(f.late, value)
		f.late = slices.Delete(f.late, i, i+1)
		f.version++
		if o == done {
			if f.done == before { // otherwise two have overlapped, and either may have come last
				f.now = nil
			}
			f.now = append(f.now, value)
			f.done++
		}
	}
}

// findings collects what an audit sees. The ledger learns from it only if all of it is right.
type findings struct {
	wrong string // the first thing that the ledger does not allow
	seen  map[*fact]string
}

func (o *findings) objectf(format string, args ...any) {
	if o.wrong == "" {
		o.wrong = fmt.Sprintf(format, args...)
	}
}

func (o *findings) see(what string, f *fact, value string) {
	if !f.may(value) {
		o.objectf("the exit statuses were not true: %s is %q, want one of %q", what, value, f.values())
	}
	o.seen[f] = value
}

// learn ends all doubts. A command that takes effect from now on is a fault.
func (o *findings) learn() {
	for f, value := range o.seen {
		if !f.is(value) {
			f.version++
		}
		f.now, f.late = []string{value}, nil
	}
}

// content is a volume between two writes. Each sector has the number of the write that filled it; see fill.
type content struct {
	sectors []uint64
	// The write that led to it was sent at begun, and a later one was answered at ended, by the trial's count.
	begun, ended uint64
}

func newContent(sectors []uint64, begun uint64) *content {
	return &content{sectors, begun, math.MaxUint64}
}

// matches reports whether the content has these sectors from lo on. It is zero beyond its end.
func (c *content) matches(lo int, got []uint64) bool { return c.differs(lo, got) < 0 }

// differs returns the index of the first of them that it lacks, or -1.
func (c *content) differs(lo int, got []uint64) int {
	for i, n := range got {
		if c.at(lo+i) != n {
			return i
		}
	}
	return -1
}

func (c *content) at(sector int) uint64 {
	if sector < len(c.sectors) {
		return c.sectors[sector]
	}
	return 0
}

// capture lists the contents that a volume may have had during some time, such as a command that takes a snapshot.
type capture struct {
	contents []*content
	ended    bool
}

// narrow keeps the contents that match, and otherwise describes the difference.
func narrow(contents *[]*content, lo int, got []uint64) (wrong string) {
	left := slices.DeleteFunc(slices.Clone(*contents), func(c *content) bool { return !c.matches(lo, got) })
	if len(left) > 0 {
		*contents = left
		return ""
	}
	last := (*contents)[len(*contents)-1]
	i := last.differs(lo, got)
	return fmt.Sprintf("sector %d holds write %d, want %d, or another of %d contents", lo+i, got[i], last.at(lo+i), len(*contents))
}

// The values of the facts that say whether something exists.
const (
	absent  = "absent"
	present = "present"
	held    = "held" // a snapshot only
)

// takenSnapshot is a named snapshot that a command has tried to take.
type takenSnapshot struct {
	name    string
	state   *fact
	expires bool
	*capture
	read  bool             // by an audit
	group []*takenSnapshot // all that the command took together, until an audit has compared them
	// adminHeldIn is the volume of which the admin has taken it with a hold; nil once the admin tries to release it.
	adminHeldIn *ledger
}

// ledger is the entry of one volume.
type ledger struct {
	uuid                          string
	state, name, size, label      *fact
	snapshots                     map[string]*takenSnapshot
	fewest, most                  int  // members
	copies, witnesses             int  // as of the last audit
	ssd, history, heals, majority bool // likewise
	promoted                      bool // by the operator, so its master may not follow its writer
	removal                       int  // its place in the order of removals
	expired                       bool // it is removed, and need not come back

	mayGoBack bool // a rollback has an unknown outcome, and its client has not written since

	contents []*content          // it has one of these now
	captures []*capture          // that have not ended
	moments  map[string]*capture // by a time since the last calm
	archived *capture            // a restore must bring back one of these; nil: none is promised

	harm
	rotted []*machine // ever; rot in a former copy outlasts a calm
	user   *user

	everNamed []string // all names that it may have had
}

// id names the volume in a command, and in a failure.
func (v *ledger) id() string { return v.name.now[0] + "~" + v.uuid[:8] }

// capture begins one with the present contents.
func (v *ledger) capture() *capture {
	c := &capture{contents: slices.Clone(v.contents)}
	v.captures = append(v.captures, c)
	return c
}

// mayBecome adds contents that the volume may have from now on.
func (v *ledger) mayBecome(list ...*content) {
	v.contents = append(v.contents, list...)
	v.captures = slices.DeleteFunc(v.captures, func(c *capture) bool { return c.ended })
	for _, c := range v.captures {
		c.contents = append(c.contents, list...)
	}
}

// becomes notes that the volume has that content for certain.
func (v *ledger) becomes(c *content, now uint64) {
	for _, other := range v.contents {
		if other != c {
			other.ended = now
		}
	}
	v.contents = []*content{c}
}

func (v *ledger) sortedSnapshots() (list []*takenSnapshot) {
	for _, name := range slices.Sorted(maps.Keys(v.snapshots)) {
		list = append(list, v.snapshots[name])
	}
	return list
}

// birth is a volume that a command may have made, and whose id no reply has named.
type birth struct {
	name    string
	from    *capture // its content is one of these
	habit   habit    // of its client
	certain bool
}

// torn describes why the snapshots of a group, once read, show no single instant.
func torn(group []*takenSnapshot) string {
	lastBegun, firstEnded := uint64(0), uint64(math.MaxUint64)
	for _, s := range group {
		begun, ended := uint64(math.MaxUint64), uint64(0)
		for _, c := range s.contents { // several may be equal
			begun, ended = min(begun, c.begun), max(ended, c.ended)
		}
		lastBegun, firstEnded = max(lastBegun, begun), min(firstEnded, ended)
	}
	if lastBegun > firstEnded {
		return fmt.Sprintf("the group %s has a write that began at %d, and lacks one that had completed at %d", group[0].name, lastBegun, firstEnded)
	}
	return ""
}
