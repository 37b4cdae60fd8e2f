package probation

import (
	"testing"
	"time"
)

const timeout = time.Second

// keepUp simulates a server that keeps up, and returns how long it takes to pass.
func keepUp(t *testing.T, a *Account, now time.Duration) time.Duration {
	t.Helper()
	for d := time.Duration(0); d <= 2*Most*timeout; d += timeout / 20 {
		s := &Seen{Now: now + d, Timeout: timeout, Answered: now + d, Durable: 100, Applied: 100, Last: 100, Committed: 100}
		if a.Try(s, true) {
			t.Fatalf("it failed after %v, although it keeps up", d)
		}
		if a.Passed(s) {
			return d
		}
	}
	t.Fatal("it never passes")
	return 0
}

// A link that comes and goes stops writes less and less.
func TestProbationGrowsForAFlappingServer(t *testing.T) {
	var a Account
	now, last := time.Hour, max(keepUp(t, &a, time.Hour), timeout/Parts)
	for range 3 {
		a.Returned(now + last)
		now += last + timeout
		a.Left(now, timeout)
		d := keepUp(t, &a, now)
		if d < 3*last {
			t.Fatalf("the next probation lasts %v, the one before %v", d, last)
		}
		last = d
	}
	a.Returned(now + last)
	now += last + 2*Most*timeout
	a.Left(now, timeout)
	if d := keepUp(t, &a, now); d > timeout/Parts {
		t.Errorf("after a long time in sync the probation lasts %v", d)
	}
}

func TestForgottenServerHasALongProbation(t *testing.T) {
	var a Account
	a.KeepOut(time.Hour, timeout)
	if d := keepUp(t, &a, time.Hour); d < keptOutFor*timeout {
		t.Errorf("it passes after %v, want %v", d, keptOutFor*timeout)
	}
	a.Forgive()
	a.At = Behind
	if d := keepUp(t, &a, 2*time.Hour); d > timeout/Parts {
		t.Errorf("when it is forgiven it passes after %v", d)
	}
}

// Writes wait for it by then, so it must make progress at once.
func TestAwaitedServerFailsProbationIfItStalls(t *testing.T) {
	a := Account{At: Awaited}
	s := Seen{Now: time.Hour, Timeout: timeout, Durable: 9, Last: 10}
	if a.Try(&s, true) {
		t.Fatal("it fails with the first record that it lacks")
	}
	if s.Now += timeout; !a.Try(&s, true) || a.At != OnProbation {
		t.Errorf("it has lacked a record for %v, and stands at %d", timeout, a.At)
	}
}

func TestServerWithoutPenaltyPassesWithItsFirstHeartbeat(t *testing.T) {
	var a Account
	s := Seen{Now: time.Hour, Timeout: timeout, Answered: time.Hour, Durable: 10, Applied: 10, Last: 10, Committed: 10}
	a.Try(&s, true)
	if a.Passed(&s) || !a.AwaitsBeat(s.Answered) {
		t.Fatal("a heartbeat from before the probation counts")
	}
	s.Now, s.Answered = s.Now+2, s.Now+1
	if !a.Passed(&s) || a.AwaitsBeat(s.Answered) {
		t.Error("it has answered a new heartbeat, and still waits")
	}
}
