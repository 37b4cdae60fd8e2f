package sim

import (
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// state is a server's activity when a fault hits it.
type state uint8

const (
	stDown state = iota
	stBlank
	stLost      // a slave without a master
	stRedo      // a slave whose image is not readable yet
	stFollowing // a slave that follows its master
	stCatchUp
	stResync
	stCandidate
	stStarting // a master before its epoch record is committed
	stServing
	stWriting // a master with records under way
	stChanging
	stSuspended
	stFailed
	states
)

var stateNames = [states]string{"down", "blank", "lost", "redo", "following", "catch-up", "resync", "candidate",
	"starting", "serving", "writing", "changing", "suspended", "failed"}

// Coverage counts faults by server state, to show a run's coverage and not only that it passed.
type Coverage struct {
	count  [faults][states]int
	frames [faults]int // counts the faults that are too frequent to count by state
	things [notables]int
}

// notable is a rare outcome worth counting.
type notable uint8

const (
	ntFork        notable = iota // the committed records forked into two timelines
	ntLoss                       // committed records were abandoned by --accept-loss
	ntDeadLie                    // committed records were abandoned by a wrong --old-master-dead
	ntBarred                     // a server was promoted despite a warning not to
	ntSplit                      // a server's status reported a split brain
	ntResolved                   // split brain was resolved
	ntRefused                    // resolve was refused
	ntAside                      // committed records of an abandoned timeline were quarantined
	ntInit                       // the operator created a volume with the command init
	ntInitRefused                // the command init, which creates a volume, was refused
	ntInitCrash                  // the server crashed while the command init was creating the volume
	ntMended                     // a damaged record was fetched again from another server
	ntUnreadable                 // no server had a record that was to be sent
	ntFailedRead                 // no server had a record that was to be applied
	ntSecond                     // the second of two concurrent promotions succeeded
	ntHungCalm                   // a disk hung until it was repaired
	ntRepaired                   // the operator repaired a disk on status advice
	ntImageSync                  // an fsync of an image failed
	ntCopyLost                   // an fsync of resynced data failed
	ntImageWrite                 // a write to an image failed
	ntImageFull                  // a write to an image ran out of space
	ntImageRead                  // an image could not be read, and its server failed
	ntReadError                  // a client received a read error
	ntBlind                      // a resync waited for sectors that could not be read
	ntDiffer                     // a server started with a configuration unlike its peers'
	ntTakenOver                  // a server took over by itself
	ntLeftOut                    // a majority continued without a server by itself
	ntObeyed                     // an isolated operator followed status advice
	ntAided                      // the operator had to help a volume under the majority policy
	ntFullOut                    // a majority continued without a full server
	ntFullOver                   // a full master asked another server to take over
	ntShed                       // kept records were dropped to free space
	ntStarved                    // a slave with a full disk refused records
	ntIdle                       // a trim was answered without a record
	ntUndone                     // the operator readmitted an excluded server early
	ntUnquiesced                 // a silent link woke a quiescent volume
	ntKnown                      // a resync that knew the image's last state received a sector
	ntHangHeard                  // a link carried news about a hung journal
	ntPassed                     // a slave passed records on
	ntDeclined                   // a slave declined to pass records on
	ntMissed                     // a slave waited in vain for a relay
	notables
)

var notableNames = [notables]string{"two lines", "accepted loss", "wrong old-master-dead", "promoted against the warning",
	"split brain named", "split brain resolved", "resolve refused", "committed records set aside",
	"created by init", "init refused", "crash in init", "record mended", "record not mended", "failed at a record", "second promotion", "hung into the calm", "hung disk repaired",
	"image fsync failed", "fsync of a resync failed", "image write failed", "image full", "image read failed", "client got a read error", "resync waited for a bad sector",
	"configurations differed", "taken over by itself", "left out by a majority", "obeyed where cut off", "majority aided",
	"left out for lack of space", "handed over for lack of space", "kept records given up", "records refused for lack of space", "trim without a record", "taken back by command", "rest ended by silence",
	"resync from a known state", "heard of a hung journal", "records passed on", "relay declined", "relay missed"}

func (m *Coverage) note(t notable) { m.things[t]++ }

func (m *Coverage) hit(f fault, st state) { m.count[f][st]++ }

// must marks the combinations of fault and server state that any large run must cover: every machine fault in every
// server state, and every other fault at least once.
var must = func() (list [faults][states]bool) {
	for _, f := range []fault{fCrash, fPower, fPause, fIsolate} {
		for st := stBlank; st < stFailed; st++ {
			list[f][st] = true
		}
	}
	for _, f := range []fault{fCut, fOneWay, fSlowDisk, fSickDisk, fReplace, fOldCopy, fLoseTail, fPromote, fStop, fUsurp} {
		for _, st := range []state{stLost, stFollowing} {
			list[f][st] = true
		}
	}
	for _, f := range []fault{fSickDisk, fReplace, fLoseTail, fForget, fStop, fResize, fNoSpace} {
		for _, st := range []state{stServing, stWriting} {
			list[f][st] = true
		}
	}
	list[fOldDead][stLost] = true
	for _, f := range []fault{fWildLoss, fWildDead} {
		for _, st := range []state{stLost, stFollowing, stServing, stCatchUp} {
			list[f][st] = true
		}
	}
	list[fWildForget][stServing] = true
	list[fWildForget][stSuspended] = true
	list[fHungDisk][stFollowing] = true
	list[fHungDisk][stWriting] = true
	list[fSet][stServing] = true
	list[fSet][stWriting] = true
	list[fUneven][stDown] = true
	list[fTwo][stLost] = true
	list[fTwo][stFollowing] = true
	for _, st := range []state{stFollowing, stServing, stWriting, stLost, stCatchUp} {
		list[fRot][st] = true
	}
	for _, st := range []state{stFollowing, stServing, stWriting, stLost, stCatchUp, stResync, stSuspended} {
		list[fSickImage][st] = true
	}
	for _, st := range []state{stFollowing, stServing, stWriting, stLost, stResync} {
		list[fSwapImage][st] = true
	}
	for _, st := range []state{stFollowing, stServing, stWriting, stLost, stSuspended} {
		list[fFullDisk][st] = true
	}
	list[fResolve][stLost] = true
	list[fResolve][stServing] = true
	return list
}()

// missing returns the required faults, rare outcomes and combinations of fault and server state that did not occur.
func (m *Coverage) missing() []string {
	var out []string
	for f := range faults {
		if f.often() && m.frames[f] == 0 {
			out = append(out, f.String())
		}
	}
	for t, n := range m.things {
		if n == 0 {
			out = append(out, notableNames[t])
		}
	}
	for f := range faults {
		for st := range states {
			if must[f][st] && m.count[f][st] == 0 {
				out = append(out, fmt.Sprintf("%v at a server that is %s", f, stateNames[st]))
			}
		}
	}
	return out
}

// String formats the counts as a table.
func (m *Coverage) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%-10s", "")
	for _, st := range stateNames {
		fmt.Fprintf(&b, " %9s", st)
	}
	for f := range faults {
		if f.often() {
			continue
		}
		fmt.Fprintf(&b, "\n%-10s", f)
		for st := range states {
			fmt.Fprintf(&b, " %9d", m.count[f][st])
		}
	}
	for f := range faults {
		if f.often() {
			fmt.Fprintf(&b, "\n%-10s %9d", f, m.frames[f])
		}
	}
	for t, n := range m.things {
		fmt.Fprintf(&b, "\n%-30s %9d", notableNames[t], n)
	}
	return b.String()
}

// state classifies the node's current activity.
func (n *node) state() state {
	if !n.up {
		return stDown
	}
	v := n.rep.Status(n.now())
	switch {
	case v.Role == wire.RoleFailed:
		return stFailed
	case v.Blank:
		return stBlank
	case v.Role == wire.RoleCandidate:
		return stCandidate
	case v.Role == wire.RoleMaster && !v.Serving:
		return stStarting
	case v.Role == wire.RoleMaster && v.Changing:
		return stChanging
	case v.Role == wire.RoleMaster && v.State == health.Suspended:
		return stSuspended
	case v.Role == wire.RoleMaster && v.Committed < v.Last:
		return stWriting
	case v.Role == wire.RoleMaster:
		return stServing
	case v.Resync != nil:
		return stResync
	case v.State == health.CatchingUp:
		return stCatchUp
	case v.State == health.Suspended:
		return stLost
	case !n.stale:
		return stRedo
	}
	return stFollowing
}
