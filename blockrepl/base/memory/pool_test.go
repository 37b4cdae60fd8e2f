package memory

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

func TestQuotaAndPoolAreRestoredAfterAnyUse(t *testing.T) {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	const size = 32 << 20
	p := NewPool(size)
	var wg sync.WaitGroup
	quotas := make([]*Quota, 6)
	accounts := map[*Account]bool{}
	for i := range quotas {
		q := NewQuota(4, size)
		q.Open(p, i%3)
		quotas[i] = q
		accounts[q.account] = true
		wg.Go(func() { // the reader of one connection
			rnd := rand.New(rand.NewPCG(seed, uint64(i)))
			var releases sync.WaitGroup
			defer releases.Wait()
			for range 2000 {
				n := int64(rnd.IntN(size))
				if rnd.IntN(3) > 0 {
					n %= ConnReserve
				}
				if !q.TryAcquire(n) {
					ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rnd.IntN(300))*time.Microsecond)
					err := q.Acquire(ctx, n)
					cancel()
					if err != nil {
						continue
					}
				}
				if got := q.reqs.Load(); got > q.maxReqs {
					t.Errorf("%d requests in flight, the limit is %d", got, q.maxReqs)
				}
				releases.Go(func() { q.Release(1, n) })
			}
		})
	}
	wg.Wait()
	for i := range quotas {
		if r, n := quotas[i].reqs.Load(), quotas[i].bytes.Load(); r != 0 || n != 0 {
			t.Errorf("connection %d still holds %d requests of %d bytes", i, r, n)
		}
	}
	for a := range accounts {
		if a.used != 0 {
			t.Errorf("account %v still holds %d bytes", a.key, a.used)
		}
	}
	for _, q := range quotas {
		q.Close()
	}
	wantWhole(t, p, size)
}

func wantWhole(t *testing.T, p *Pool, size int64) {
	t.Helper()
	if p.free != size || p.spare != size/spareDivisor || len(p.waiters) != 0 || len(p.accounts) != 0 {
		t.Errorf("a pool of %d has %d free, %d spare, %d waiters and %d accounts", size, p.free, p.spare, len(p.waiters), len(p.accounts))
	}
}

func TestClosedQuotaReturnsItsUnansweredRequests(t *testing.T) {
	p := NewPool(Tunnels)
	q := NewQuota(4, Tunnels)
	q.Open(p, "v")
	if !q.TryAcquire(32<<20) || !q.TryAcquire(4096) {
		t.Fatal("an empty pool refuses")
	}
	q.Close()
	wantWhole(t, p, Tunnels)
}

// start takes n bytes in a goroutine, and returns once that has them or waits.
func start(t *testing.T, a *Account, n int64) <-chan error {
	done := make(chan error, 1)
	go func() { done <- a.Take(t.Context(), n) }()
	synctest.Wait()
	return done
}

func TestPoolIsGrantedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(10)
		a := p.Open("v")
		if !a.TryTake(8) {
			t.Fatal("8 of 10 are not free")
		}
		large := start(t, a, 9)
		if a.TryTake(1) {
			t.Error("a small request overtook a large one")
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := a.Take(ctx, 1); !errors.Is(err, context.Canceled) {
			t.Errorf("take with a finished context: %v", err)
		}
		a.Give(8)
		if err := <-large; err != nil || p.Free() != 1 {
			t.Errorf("the large request: %v, %d left, want 1", err, p.Free())
		}
	})
}

func TestAccountCannotMonopolizeThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(100)
		hog := p.Open("hog")
		for i := range 60 {
			if !hog.TryTake(1) {
				t.Fatalf("the only account is refused at %d of 100", i)
			}
		}
		well := p.Open("well")
		if hog.TryTake(1) {
			t.Error("an account with 60 takes one more of 40")
		}
		first, second := start(t, hog, 30), start(t, hog, 30)
		if !well.TryTake(20) {
			t.Error("20 of 40 are not for the other account, because one waits that has more than its share")
		}
		if well.TryTake(1) {
			t.Error("an account with 20 takes one more of 20")
		}
		hog.Give(60) // one fits: its 30 leave 50
		if err := <-first; err != nil || hog.used != 30 || p.Free() != 50 {
			t.Errorf("%v: %d are used, %d free, want 30 and 50", err, hog.used, p.Free())
		}
		well.Give(20)
		well.Close() // alone again
		if err := <-second; err != nil || hog.used != 60 || p.Free() != 40 {
			t.Errorf("%v: %d are used, %d free, want 60 and 40", err, hog.used, p.Free())
		}
	})
}

// Bug: eight hung volumes with a request of 32 MiB each stopped every request of more than 512 KiB on the server.
func TestAnyNumberOfHungVolumesLeavesMemoryForSmallerRequests(t *testing.T) {
	for hungBytes, wellBytes := range map[int64]int64{32 << 20: 8 << 20, 8 << 20: 4 << 20, 2 << 20: 1 << 20} {
		synctest.Test(t, func(t *testing.T) {
			p := NewPool(Requests)
			var held int64
			for i := range 300 {
				a := p.Open(i)
				start(t, a, hungBytes)
				held += a.used
			}
			if held > Requests+Requests/spareDivisor {
				t.Errorf("hung requests of %d MiB hold %d MiB", hungBytes>>20, held>>20)
			}
			well := p.Open("well")
			if !well.TryTake(wellBytes) {
				t.Fatalf("hung requests of %d MiB stop one of %d MiB", hungBytes>>20, wellBytes>>20)
			}
			next := start(t, well, wellBytes)
			if len(next) > 0 {
				t.Error("a volume has two loans")
			}
			well.Give(wellBytes)
			if err := <-next; err != nil {
				t.Error(err)
			}
		})
	}
}
