package client

import (
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

func piece(cmd nbdclient.Cmd, off int64) *request {
	return &request{Request: nbdclient.Request{Cmd: cmd, Off: off, Len: 10}, done: make(chan struct{})}
}

// NBD has no order between requests under way, and a lost answer has a change done twice: one that
// overtook it would be lost.
func TestOverlappingChangesAreSerialized(t *testing.T) {
	first, across, later, beside, read := piece(nbdclient.Write, 0), piece(nbdclient.Zero, 9), piece(nbdclient.Write, 18), piece(nbdclient.Write, 30), piece(nbdclient.Read, 0)
	f := flight{unsent: []*request{first, across, later, beside, read}}
	now := time.Now()
	if got := []*request{f.next(now), f.next(now), f.next(now), f.next(now)}; !slices.Equal(got, []*request{first, beside, read, nil}) {
		t.Errorf("sent are %v", got)
	}
	if f.leave(first) {
		t.Error("a request that was sent is out before its answer")
	}
	if f.next(now) != nil {
		t.Error("a change does not wait for one that its caller gave up")
	}
	f.answered(first)
	if a, b := f.next(now), f.next(now); a != across || b != nil {
		t.Errorf("then %v, %v", a, b)
	}
	f.answered(across)
	if f.next(now) != later {
		t.Error("the last change waits for nothing")
	}
}

func TestOnlyAwaitedRequestsAreResent(t *testing.T) {
	answered, left, waits, unsent := piece(nbdclient.Write, 0), piece(nbdclient.Write, 20), piece(nbdclient.Write, 40), piece(nbdclient.Write, 20)
	f := flight{unsent: []*request{answered, left, waits}}
	for range 3 {
		f.next(time.Now())
	}
	f.answered(answered)
	f.leave(left)
	f.unsent = append(f.unsent, unsent)
	if dropped := f.cut(); !slices.Equal(dropped, []*request{left}) || !slices.Equal(f.unsent, []*request{waits, unsent}) || len(f.out) > 0 {
		t.Errorf("dropped %v, to send are %v", dropped, f.unsent)
	}
	if !f.leave(unsent) || len(f.unsent) != 1 {
		t.Error("a request that was never sent is kept for nobody")
	}
}

// A read that takes six seconds everywhere must come to its end although writes are answered.
func TestOverdueRequestHasMoreTimeAtTheNextServer(t *testing.T) {
	slow, other := piece(nbdclient.Read, 0), piece(nbdclient.Write, 0)
	f := flight{unsent: []*request{slow}}
	now := time.Now()
	for _, patience := range []time.Duration{5, 10, 20, 40, 40} {
		f.next(now)
		f.unsent = append(f.unsent, other)
		f.next(now)
		f.answered(other)
		now = now.Add(patience*time.Second - 1)
		if f.overdue(now, 5*time.Second) {
			t.Errorf("it is overdue before %ds", patience)
		}
		now = now.Add(1)
		if !f.overdue(now, 5*time.Second) {
			t.Errorf("it is not overdue after %ds", patience)
		}
		f.cut()
	}
}

// While a volume waits, each new request would send all others to the next server.
func TestNewRequestHasMoreTimeWhileNothingIsAnswered(t *testing.T) {
	waits, newer, newest := piece(nbdclient.Read, 0), piece(nbdclient.Read, 0), piece(nbdclient.Read, 0)
	f := flight{unsent: []*request{waits}}
	now := time.Now()
	f.next(now)
	f.overdue(now.Add(time.Second), time.Second)
	f.cut()
	f.unsent = append(f.unsent, newer)
	f.next(now)
	f.next(now)
	if f.overdue(now.Add(time.Second), time.Second) {
		t.Error("the newer request has no more time than the first one had")
	}
	f.answered(newer)
	f.unsent = append(f.unsent, newest)
	f.next(now)
	if !f.overdue(now.Add(time.Second), time.Second) {
		t.Error("after an answer a new request has more time")
	}
}

func TestQueueThatAdvancesIsNotOverdue(t *testing.T) {
	const silence = 5 * time.Second
	var f flight
	now := time.Unix(1000, 0)
	send := func() *request {
		f.unsent = append(f.unsent, &request{Request: nbdclient.Request{Cmd: nbdclient.Read}})
		return f.next(now)
	}
	var queue []*request
	for range 20 {
		queue = append(queue, send())
		now = now.Add(time.Millisecond)
	}
	for i, r := range queue[1:] { // the first is overtaken
		now = now.Add(time.Second)
		if f.answered(r); f.overdue(now, silence) {
			t.Fatalf("overdue after %d answers, one a second", i+1)
		}
	}
	for range 3 {
		now = now.Add(time.Second)
		if f.answered(send()); f.overdue(now, silence) {
			t.Fatal("overdue before the silence has passed")
		}
	}
	now = now.Add(time.Second)
	if f.answered(send()); !f.overdue(now, silence) {
		t.Error("answers to much later requests hide one that is stuck")
	}
}
