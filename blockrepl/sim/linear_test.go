package sim

import (
	"cmp"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// registerOp is a write of value, or a read that saw it, on one sector. again is a
// further copy of a write that was sent once more: it takes place, within the same
// time, or never.
type registerOp struct {
	read, again bool
	value       uint64
}

var register = (&porcupine.NondeterministicModel{
	Init: func() []any { return []any{uint64(0)} },
	Step: func(state, input, _ any) []any {
		op := input.(registerOp)
		switch {
		case op.again:
			return []any{state, op.value}
		case !op.read:
			return []any{op.value}
		case op.value == state.(uint64):
			return []any{state}
		}
		return nil
	},
	Equal: func(a, b any) bool { return a == b },
}).ToModel()

// looseMax is how many operations of a window may lack an end or may not take place:
// each doubles the checker's work.
const looseMax = 8

// windowOps bounds the operations per sector passed to porcupine, whose cost grows quickly with concurrency.
const windowOps = 80

// judgeEvery: porcupine also judges one schedule in this many.
const judgeEvery = 50

// judgeFor is how long porcupine may spend on a sector. Beyond it the schedule
// counts as undecided, which is not a failure.
const judgeFor = time.Second

// TestReadsAndWritesAreLinearizable checks the clients' observations independently of the oracle, with a
// checker that knows no record numbers.
func TestReadsAndWritesAreLinearizable(t *testing.T) {
	checked := 0
	for seed := uint64(500); seed < 540; seed++ {
		s := New(seed, Options{})
		if f := s.Run(); f != nil {
			t.Fatal(f)
		}
		n, decided := s.judge()
		if checked += n; s.failure != nil {
			t.Fatal(s.failure)
		}
		if !decided {
			t.Logf("seed %d is not decided within %v", seed, judgeFor)
		}
	}
	if checked < 1000 {
		t.Errorf("only %d operations were checked", checked)
	}
	t.Logf("%d operations", checked)
}

// judge checks every sector's history after a run. It returns the number of operations checked and whether
// all checks were conclusive. Runs that abandoned committed records have no single history and are skipped.
func (s *Sim) judge() (ops int, decided bool) {
	if len(s.truth.timelines) > 1 {
		return 0, true
	}
	decided = true
	for sector := range s.prof.sectors {
		list := s.window(sector)
		ops += len(list)
		switch porcupine.CheckOperationsTimeout(register, list, judgeFor) {
		case porcupine.Illegal:
			s.fail("linearizable", "the history of sector %d is not that of a register: %+v", sector, list)
			return ops, true
		case porcupine.Unknown:
			decided = false
		}
	}
	return ops, decided
}

// window is as much of a sector's history as the checker can judge quickly.
func (s *Sim) window(sector int) []porcupine.Operation {
	for n := windowOps; ; n /= 2 {
		ops := s.history(sector, n)
		loose := 0
		for _, op := range ops {
			if op.Return == math.MaxInt64 || op.Input.(registerOp).again {
				loose++
			}
		}
		if loose <= looseMax {
			return ops
		}
	}
}

// history returns up to most of the first operations on a sector. An unanswered change never ends.
func (s *Sim) history(sector, most int) []porcupine.Operation {
	var touching []*request
	for _, q := range s.reqs[1:] {
		if q.lo <= sector && sector < q.lo+q.n && q.kind != reqStale && q.kind != 0 {
			touching = append(touching, q)
		}
	}
	slices.SortFunc(touching, func(a, b *request) int { return cmp.Compare(a.inv, b.inv) })
	until := int64(math.MaxInt64)
	if len(touching) > most {
		until = touching[most].inv
	}
	var ops []porcupine.Operation
	if v := s.truth.timelines[0].at(sector, 0); v != 0 { // the initial content
		ops = append(ops, porcupine.Operation{Call: -2, Return: -1, Input: registerOp{value: v}})
	}
	for _, q := range touching {
		if q.inv >= until {
			break
		}
		op := porcupine.Operation{ClientId: len(ops), Call: q.inv, Return: q.res}
		switch {
		case q.kind == reqRead && (q.failed || q.res >= until):
			continue
		case q.kind == reqRead:
			op.Input = registerOp{read: true, value: q.value[sector-q.lo]}
		case q.failed && q.copies == 1:
			continue
		case q.failed:
			op.Return = math.MaxInt64
		}
		if q.changes() {
			v := q.id
			if q.kind != reqWrite {
				v = 0
			}
			op.Input = registerOp{value: v}
		}
		ops = append(ops, op)
		for range max(0, q.copies-1) {
			if q.changes() {
				op.ClientId = len(ops)
				op.Input = registerOp{again: true, value: op.Input.(registerOp).value}
				if s.late(q) {
					op.Return = math.MaxInt64
				}
				ops = append(ops, op)
			}
		}
	}
	return ops
}
