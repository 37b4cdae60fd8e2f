package bubble

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// order is a command line, with what the operator expects of it. Its functions run under the trial's mutex.
type order struct {
	line  string
	stdin []byte
	team  *projectLedger // whose operator types it; nil: the admin does
	// begin notes the start of one attempt, and returns the function that notes its end. Both may be nil.
	begin        func() func(outcome, answer)
	finally      func()   // after the last attempt; may be nil
	mustWork     bool     // in a cluster at rest
	needsRecords bool     // it fails even then if the journal is empty
	once         bool     // a second attempt may mean another volume
	mayBeWrong   bool     // status 2 is possible, as for a retired server or a second attempt
	hurried      bool     // clients write fast meanwhile
	overrides    []string // the flags among those of line
}

// sets is the begin of a command that sets one fact.
func sets(f *fact, value string) func() func(outcome, answer) {
	return func() func(outcome, answer) {
		end := f.change(value)
		return func(o outcome, _ answer) { end(o) }
	}
}

// patienceMax is when the operator interrupts a command that goes on and on.
const patienceMax = 40 * time.Second

// failure returns the error that a command has printed as JSON, or the zero value.
func (a answer) failure() (e client.CommandError) {
	_ = json.Unmarshal([]byte(a.stderr[strings.LastIndex(a.stderr, "\n")+1:]), &e) // without a code, a failure has had no effect
	return e
}

// outcomeOf reads an exit status as a script would.
func outcomeOf(a answer) outcome {
	switch e := a.failure(); {
	case a.status == term.ExitOK:
		return done
	case e.Code == client.CodeIncomplete && strings.Contains(e.Text, "is undeleted, but"):
		return done // the message promises that the volume is back, so the ledger must insist on that
	case e.Code == client.CodeTimeout || e.Code == client.CodeIncomplete:
		return unknown
	}
	return refused
}

// typeOrder types a command. At most two run at once, so that a name cannot change hands under a third.
func (t *trial) typeOrder(k kind, s *scene) {
	if len(t.typing) > 1 {
		t.awaitOrders()
	}
	o := k.command(t, s)
	if o == nil {
		t.tracef("skipped")
		return
	}
	t.addFlags(s, o)
	t.handOver(s, o)
	t.typedIn = t.round()
	t.typist, o.mayBeWrong = s.m, o.mayBeWrong || t.retiring != nil
	o.mustWork = o.mustWork && t.quiet && s.how != beside && s.how != interrupted && s.lasts == 0 && s.m.process() != nil
	patience := cmp.Or(s.lasts, patienceMax)
	if s.how == interrupted {
		patience = time.Duration(math.Exp(s.rng.Float64()*math.Log(2000)) * float64(time.Millisecond))
	}
	typing := new(sync.WaitGroup)
	t.typing = append(t.typing, typing)
	typing.Go(func() {
		t.attempt(s, o, patience)
		if s.how == repeated && !o.once {
			o.mustWork, o.mayBeWrong = false, true
			t.attempt(s, o, patience)
		}
		if o.finally != nil {
			t.with(o.finally)
		}
	})
	if s.how != beside {
		t.awaitOrders()
	}
}

func (t *trial) awaitOrders() {
	for _, typing := range t.typing {
		typing.Wait()
	}
	t.typing = nil
}

// attempt runs a command once, and tells the ledger and the table of meetings.
func (t *trial) attempt(s *scene, o *order, patience time.Duration) {
	var end func(outcome, answer)
	p := s.m.process()
	w := &watch{command: s.do, arrives: (p != nil && !p.dead() || len(t.awake()) == 0) && s.how != dry} // in a blackout, no server would be better
	t.with(func() {
		if o.begin != nil {
			end = o.begin()
		}
		for _, f := range t.active {
			t.met.meet(w, f.kind)
		}
		t.watching = append(t.watching, w)
		if o.hurried {
			t.hurryUp(true)
		}
	})
	a, result := t.typePiped(s.m, o.team, o.stdin, o.line, patience)
	t.with(func() {
		if end != nil {
			end(result, a)
		}
		if o.hurried {
			t.hurryUp(false)
		}
		t.checkWalls(o, result, a)
		w.ended = true
		t.unsure = t.unsure || result == unknown
	})
	t.checkOverrides(o, result, a)
	o.mustWork = o.mustWork && !exQuotaRefusal.when(t.lacksRoom(s, a))
	t.met.count(s.do, s.how, string(result))
	noRecords := o.needsRecords && strings.Contains(a.stderr, "are kept at present")
	if a.status == term.ExitUsage && !exWrongUsage.when(o.mayBeWrong) || o.mustWork && result != done && !exEmptyJournal.when(noRecords) {
		t.errorf("`%s` has failed for no reason: %s", o.line, a.stderr)
	}
}

// typeLine types a command with --json, and interrupts it after patience.
func (t *trial) typeLine(m *machine, line string, patience time.Duration) (answer, outcome) {
	return t.typePiped(m, nil, nil, line, patience)
}

func (t *trial) typePiped(m *machine, team *projectLedger, stdin []byte, line string, patience time.Duration) (answer, outcome) {
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	if team != nil {
		ctx = access.With(ctx, team.operator())
		t.tracef("an operator of %s types:", team.name)
	}
	ctrlC := time.AfterFunc(patience, cancel)
	t.tracef("%s$ %s", m.name, line)
	a := m.pipe(ctx, stdin, line+map[bool]string{false: " --json"}[pathOf(line) == "journal dump"])
	result := outcomeOf(a)
	if !ctrlC.Stop() && result != done {
		result = unknown
	}
	t.met.ran(pathOf(line), result)
	t.tracef("%s$ %s: %s, status %d. %s", m.name, line, result, a.status, a.stderr)
	return a, result
}
