package memory

import (
	"context"
	"slices"
	"sync"
)

// Pool is memory that all volumes of a server share. It is safe for concurrent use.
//
// It is granted in FIFO order, so that large requests do not starve. Two rules keep volumes that hang from holding up
// the others. While several accounts are open, each may hold at most as much as it leaves free, or a single request.
// And an account that holds nothing does not queue for a small request, but borrows it from a spare.
type Pool struct {
	mu       sync.Mutex
	free     int64
	spare    int64     // what is left of the spare
	waiters  []*waiter // in FIFO order; at most one for each goroutine that takes
	accounts map[any]*Account
}

// Account is the part of a Pool that one volume holds.
type Account struct {
	pool *Pool
	key  any

	// Guarded by pool.mu.
	used     int64
	borrowed int64 // the part of used that has come from the spare
	open     int   // the calls of Open that Close has not ended
	waiting  bool  // used only within grantLocked: an earlier waiter of this account must keep waiting
}

type waiter struct {
	account *Account
	n       int64
	ready   chan struct{} // closed once the n bytes are granted
}

// NewPool returns a pool of size bytes, with a spare of a quarter as much on top.
func NewPool(size int64) *Pool {
	return &Pool{free: size, spare: size / spareDivisor, accounts: map[any]*Account{}}
}

// Free returns the bytes that nobody holds, without the spare.
func (p *Pool) Free() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.free
}

// Open returns the account of the volume that key identifies. The caller must close it.
func (p *Pool) Open(key any) *Account {
	p.mu.Lock()
	defer p.mu.Unlock()
	a := p.accounts[key]
	if a == nil {
		a = &Account{pool: p, key: key}
		p.accounts[key] = a
	}
	a.open++
	return a
}

// Close ends one Open. Bytes that the account still holds may be given back later.
func (a *Account) Close() {
	p := a.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	a.open--
	if a.open == 0 {
		delete(p.accounts, a.key)
		p.grantLocked() // a sole remaining account may use the whole pool
	}
}

// TryTake takes n bytes if that needs no waiting.
func (a *Account) TryTake(n int64) bool {
	a.pool.mu.Lock()
	defer a.pool.mu.Unlock()
	return a.tryTakeLocked(n)
}

func (a *Account) tryTakeLocked(n int64) bool {
	p := a.pool
	goesFirst := func(w *waiter) bool { return w.account == a || !w.account.exceedsShareLocked(w.n) }
	if p.free < n || a.exceedsShareLocked(n) || slices.ContainsFunc(p.waiters, goesFirst) {
		return a.tryBorrowLocked(n)
	}
	p.free -= n
	a.used += n
	return true
}

// exceedsShareLocked reports whether n more bytes would give the account more than it leaves free. That limit applies
// only while several accounts are open, and not to an account that holds nothing.
func (a *Account) exceedsShareLocked(n int64) bool {
	return len(a.pool.accounts) > 1 && a.used > 0 && a.used+n > a.pool.free-n
}

// tryBorrowLocked takes n bytes from the spare. A loan leaves most of the spare, so that hung requests of one size never
// exclude smaller ones.
func (a *Account) tryBorrowLocked(n int64) bool {
	if a.used > 0 || n > a.pool.spare/loanDivisor {
		return false
	}
	a.pool.spare -= n
	a.borrowed += n
	a.used += n
	return true
}

// Take waits until it has n bytes, or ctx ends. n must not exceed the pool's size.
func (a *Account) Take(ctx context.Context, n int64) error {
	p := a.pool
	p.mu.Lock()
	if a.tryTakeLocked(n) {
		p.mu.Unlock()
		return nil
	}
	w := &waiter{account: a, n: n, ready: make(chan struct{})}
	p.waiters = append(p.waiters, w)
	p.mu.Unlock()
	select {
	case <-w.ready:
		return nil
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.waiters, w); i >= 0 {
		p.waiters = slices.Delete(p.waiters, i, i+1)
	} else { // the bytes were granted just as ctx ended
		a.giveLocked(n)
	}
	p.grantLocked()
	return ctx.Err()
}

// Give returns n bytes to the pool.
func (a *Account) Give(n int64) {
	if n == 0 {
		return
	}
	a.pool.mu.Lock()
	defer a.pool.mu.Unlock()
	a.giveLocked(n)
	a.pool.grantLocked()
}

func (a *Account) giveLocked(n int64) {
	repaid := max(0, min(n, a.borrowed)) // n is negative when a Quota corrects what it has given too early
	a.borrowed -= repaid
	a.pool.spare += repaid
	a.pool.free += n - repaid
	a.used -= n
}

// grantLocked grants free bytes to the waiters in order. A waiter is overtaken only by loans from the spare, and by
// other accounts while its own exceeds its share.
func (p *Pool) grantLocked() {
	for _, w := range p.waiters {
		w.account.waiting = false
	}
	exhausted := false
	p.waiters = slices.DeleteFunc(p.waiters, func(w *waiter) bool {
		a := w.account
		switch {
		case exhausted || a.waiting:
		case a.exceedsShareLocked(w.n):
			a.waiting = true
		case w.n > p.free:
			exhausted = true
		default:
			p.free -= w.n
			a.used += w.n
			close(w.ready)
			return true
		}
		if !a.tryBorrowLocked(w.n) {
			return false
		}
		close(w.ready)
		return true
	})
}
