package pending

import (
	"sync"
	"testing"
)

// got returns the value waiting on ch, or "".
func got(ch <-chan string) string {
	select {
	case s := <-ch:
		return s
	default:
		return ""
	}
}

func want(t *testing.T, what string, ch <-chan string, answer string) {
	t.Helper()
	if s := got(ch); s != answer {
		t.Errorf("%s: got %q, want %q", what, s, answer)
	}
}

func TestEachReplyReachesItsCallerOnce(t *testing.T) {
	var a Answers[string]
	one, first := a.Ask()
	two, second := a.Ask()
	if one == 0 || one == two {
		t.Fatalf("ids %d and %d", one, two)
	}
	a.Deliver(two, "second")
	a.Deliver(one, "first")
	a.Deliver(one, "again")
	want(t, "first question", first, "first")
	want(t, "second question", second, "second")
	want(t, "after its answer", first, "")
}

func TestDroppedRequestHasNoWaiter(t *testing.T) {
	var a Answers[string]
	id, answer := a.Ask()
	a.Drop(id)
	a.Deliver(id, "late")
	want(t, "dropped question", answer, "")
	if len(a.asked) != 0 {
		t.Errorf("%d questions are kept", len(a.asked))
	}
}

func TestRepliesToSeveralRequestsShareAChannel(t *testing.T) {
	var a Answers[string]
	answers := make(chan string, 2)
	one, two, three := a.AskInto(answers), a.AskInto(answers), a.AskInto(answers)
	a.Deliver(one, "one")
	a.Deliver(two, "two")
	a.Deliver(three, "three") // the channel is full, and Deliver must not block
	want(t, "first answer", answers, "one")
	want(t, "second answer", answers, "two")
	want(t, "third answer", answers, "")
}

func TestCallerMayChooseTheRequestID(t *testing.T) {
	var a Answers[string]
	answer := a.AskFor(42)
	a.Deliver(41, "other")
	a.Deliver(42, "this")
	want(t, "question 42", answer, "this")
}

func TestCloseAnswersCurrentAndFutureWaiters(t *testing.T) {
	var a Answers[string]
	_, before := a.Ask()
	a.DeliverAll("failed")
	want(t, "before a failure", before, "failed")
	_, between := a.Ask()
	want(t, "after a failure", between, "")
	a.Close("stopped")
	want(t, "before the close", between, "stopped")
	_, after := a.Ask()
	want(t, "after the close", after, "stopped")
	want(t, "after the close, by number", a.AskFor(7), "stopped")
}

func TestAnswersComeFromOtherGoroutines(t *testing.T) {
	var a Answers[uint64]
	var all sync.WaitGroup
	for range 100 {
		id, answer := a.Ask()
		all.Go(func() { a.Deliver(id, id) })
		all.Go(func() {
			if n := <-answer; n != id {
				t.Errorf("got the answer to %d, want that to %d", n, id)
			}
		})
	}
	all.Wait()
}

func TestLateReplyToAPredecessorReachesNobody(t *testing.T) {
	var before, after Answers[string]
	old, _ := before.Ask()
	_, answer := after.Ask()
	after.Deliver(old, "late")
	want(t, "the successor's question", answer, "")
}
