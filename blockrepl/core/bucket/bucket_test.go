package bucket

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

func TestIdleAccountReturnsItsTokens(t *testing.T) {
	var b Bucket
	var idle, next Account
	b.SetRate(0, Amount{Bytes: 1000})
	b.Borrows = true
	large := &Request{Cost: Amount{Bytes: 500}}
	b.Queue(0, &idle, large)
	b.Advance(0)
	idle.Withdraw(large)
	if b.Take(0, &next, Amount{Bytes: 100}) || !b.Take(idleAfter, &next, Amount{Bytes: 100}) {
		t.Error("the reserve of 100 bytes must be back once its account is idle, and no sooner")
	}
}

func TestAnyRequestsStayWithinBothLimitsAndAllStart(t *testing.T) {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	rate := Amount{Requests: float64(10 + r.IntN(1000)), Bytes: float64(1<<20 + r.IntN(20<<20))}
	var b Bucket
	b.SetRate(0, rate)
	accounts := make([]Account, 1+r.IntN(8))
	var spent Amount
	var now time.Duration
	left := 500
	for sent := 0; left > 0; now += time.Duration(r.Int64N(int64(Tick))) {
		for n := r.IntN(8); n > 0 && sent < 500; n, sent = n-1, sent+1 {
			a, cost := &accounts[r.IntN(len(accounts))], Amount{Requests: 1, Bytes: float64(int(512) << r.IntN(11))}
			start := func() { spent, left = Amount{spent[Requests] + 1, spent[Bytes] + cost[Bytes]}, left-1 }
			if b.Take(now, a, cost) {
				start()
			} else {
				b.Queue(now, a, &Request{cost, start})
			}
		}
		b.Advance(now)
		for k := range kinds {
			if most := rate[k]*(now+Reserve).Seconds() + 0.01; spent[k] > most {
				t.Fatalf("%.0f tokens of kind %d spent after %v, want at most %.0f", spent[k], k, now, most)
			}
		}
		if now > 10*time.Minute {
			t.Fatalf("%d requests never start", left)
		}
	}
}
