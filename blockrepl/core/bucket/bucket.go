// Package bucket divides a rate of requests and a rate of bytes among those who want them. It has no clock, no
// goroutine and no lock: callers pass the time, as a duration since any fixed moment.
//
// Tokens flow into a [Bucket], and from there in equal parts to every client that has been active lately. Each
// connection has an [Account], and those of one client divide its part. A request starts once its account can pay
// for it. So a request may be larger than the burst, a small request never waits for another account's large one,
// and a lone account gets everything. An account that falls idle returns its tokens.
package bucket

import (
	"math"
	"slices"
	"time"
)

const (
	// Tick is the interval at which Advance must be called while requests wait.
	Tick = 10 * time.Millisecond
	// Burst is how long a bucket saves up tokens that nobody uses.
	Burst = 200 * time.Millisecond
	// Reserve is how many tokens a bucket starts with, and how many it borrows ahead, as a time at the full rate.
	Reserve = 100 * time.Millisecond
	// idleAfter is how long an account keeps its tokens without using any.
	idleAfter = 5 * Tick
	// dust absorbs rounding errors, in tokens.
	dust = 1e-6
)

// The kinds of tokens.
const (
	Requests = iota
	Bytes
	kinds
)

// Amount is a number of tokens of each kind, or a rate per second. A rate of 0 is no limit.
type Amount [kinds]float64

// Short says which kinds of tokens are lacking.
type Short [kinds]bool

// Bucket holds the tokens of one volume on one server. The zero value limits nothing.
type Bucket struct {
	// Borrows is set if another bucket lends the tokens, through Deposit. This one then does not fill with time.
	Borrows bool
	// Patience, unless 0, is the longest that an account's first request waits for tokens. The request then starts
	// without paying.
	Patience time.Duration

	rate, level Amount
	at          time.Duration  // time of the last Advance
	accounts    []*Account     // the accounts that were active lately
	counts      map[string]int // number of accounts of each client; weigh reuses the map
}

// Account is one client connection, or another server's bucket. The zero value is ready.
type Account struct {
	// Client is equal for the connections of one client. An account without one is a client of its own.
	Client string

	credit Amount
	queue  []*Request    // the waiting requests, oldest first
	since  time.Duration // when queue[0] became the first
	seen   time.Duration // when the account was last active
	listed bool          // the account is in Bucket.accounts

	asked   Amount // for a borrowing bucket's account: the tokens that it last asked for
	clients int    // for a borrowing bucket's account: its number of clients; 0 for a connection

	weight  float64 // how many clients the account counts as; set by weigh
	portion float64 // the account's fraction of the rate if all accounts were busy; set by share
}

// Request is an I/O request that waits for tokens.
type Request struct {
	Cost  Amount
	Start func() // called once, from a method of the Bucket, unless the request is withdrawn
}

// Rate returns the limits, in requests and bytes per second.
func (b *Bucket) Rate() Amount { return b.rate }

// SetRate changes the limits. The next Advance applies them to the waiting requests.
func (b *Bucket) SetRate(now time.Duration, rate Amount) {
	b.earn(now)
	for k := range kinds {
		if rate[k] == b.rate[k] {
			continue
		}
		b.level[k] = rate[k] * Reserve.Seconds()
		for _, a := range b.accounts {
			a.credit[k] = min(a.credit[k], a.firstCost()[k])
			a.asked[k] = 0
		}
	}
	b.rate = rate
}

// Take pays cost for a request of account a, if the tokens are available without waiting. If it returns false, the
// caller may Queue the request.
func (b *Bucket) Take(now time.Duration, a *Account, cost Amount) bool {
	b.touch(now, a)
	if len(a.queue) > 0 {
		return false
	}
	if now-b.at < Tick && b.pay(a, cost) { // after a Tick, Advance first: old tokens would add to a full burst
		return true
	}
	b.Advance(now)
	return b.pay(a, cost)
}

// Refund undoes a Take.
func (b *Bucket) Refund(now time.Duration, a *Account, cost Amount) {
	b.touch(now, a)
	for k := range kinds {
		a.credit[k] += cost[k]
	}
}

// Queue adds a request to the end of the account's queue, where it waits for tokens.
func (b *Bucket) Queue(now time.Duration, a *Account, r *Request) {
	b.touch(now, a)
	if len(a.queue) == 0 {
		a.since = now
	}
	a.queue = append(a.queue, r)
}

// Withdraw removes a request, if it still waits.
func (a *Account) Withdraw(r *Request) {
	a.queue = slices.DeleteFunc(a.queue, func(o *Request) bool { return o == r })
}

// Waits reports whether the account has a request that waits.
func (a *Account) Waits() bool { return len(a.queue) > 0 }

// Release starts all waiting requests of an account without paying for them.
func (a *Account) Release() {
	for a.Waits() {
		a.start(a.since)
	}
}

// Advance distributes the tokens, and starts the requests that they pay for.
func (b *Bucket) Advance(now time.Duration) {
	b.reclaimIdle(now)
	b.earn(now)
	for started := true; started; {
		b.share()
		started = false
		for _, a := range b.accounts {
			if !a.Waits() {
				continue
			}
			if !b.pay(a, a.firstCost()) {
				if b.Patience == 0 || now-a.since < b.Patience {
					continue
				}
				a.credit = Amount{}
			}
			a.start(now)
			started = true
		}
	}
}

// Lacks returns the kinds of tokens that requests are waiting for.
func (b *Bucket) Lacks() (short Short) {
	for _, a := range b.accounts {
		for k := range kinds {
			short[k] = short[k] || a.Waits() && !b.covers(a, k, a.firstCost()[k])
		}
	}
	return short
}

// Waiting reports whether any request waits.
func (b *Bucket) Waiting() bool { return slices.ContainsFunc(b.accounts, (*Account).Waits) }

// Needs tells a borrowing bucket what to ask its lender for. It returns the tokens that would fill the reserve, whether
// the reserve is less than half full, and the number of clients that share the tokens.
func (b *Bucket) Needs() (want Amount, low bool, clients int) {
	for k := range kinds {
		full := b.rate[k] * Reserve.Seconds()
		want[k] = max(0, full-b.level[k])
		low = low || want[k] > full/2
	}
	return want, low, int(math.Round(b.weigh(everyAccount)))
}

// Lend hands tokens to a borrowing bucket, whose account is a. want and clients come from the borrower's Needs. Lend
// returns what the account has earned so far, up to want. The account goes on earning the remainder, with the weight of
// that many clients, and the next call collects it.
func (b *Bucket) Lend(now time.Duration, a *Account, want Amount, clients int) (lent Amount) {
	b.touch(now, a)
	a.asked = want
	a.clients = max(1, clients)
	b.Advance(now)
	for k := range kinds {
		if b.rate[k] > 0 {
			lent[k] = roundDown(k, min(a.credit[k], want[k]))
			a.credit[k] -= lent[k]
		}
	}
	return lent
}

// RequestParts is the resolution of messages between buckets: they count request tokens in units of 1/RequestParts.
const RequestParts = 1024

// roundDown rounds tokens down to the units that a message between buckets can carry.
func roundDown(kind int, n float64) float64 {
	if kind == Requests {
		return float64(int64(n*RequestParts)) / RequestParts
	}
	return float64(int64(n))
}

// Deposit adds tokens that another bucket has lent.
func (b *Bucket) Deposit(tokens Amount) {
	for k := range kinds {
		b.level[k] = min(b.level[k]+tokens[k], b.rate[k]*Burst.Seconds())
	}
}

func (b *Bucket) touch(now time.Duration, a *Account) {
	a.seen = now
	if !a.listed {
		a.listed = true
		b.accounts = append(b.accounts, a)
	}
}

// reclaimIdle takes back the tokens of idle accounts.
func (b *Bucket) reclaimIdle(now time.Duration) {
	b.accounts = slices.DeleteFunc(b.accounts, func(a *Account) bool {
		if a.Waits() || now-a.seen < idleAfter {
			return false
		}
		b.Deposit(a.credit)
		*a = Account{Client: a.Client}
		return true
	})
}

func (b *Bucket) earn(now time.Duration) {
	if passed := (now - b.at).Seconds(); !b.Borrows {
		b.Deposit(Amount{b.rate[Requests] * passed, b.rate[Bytes] * passed})
	}
	b.at = now
}

// share moves the bucket's tokens to the clients' accounts in equal parts. Tokens that one client does not want are
// divided among the others.
// Invariant: afterwards the bucket has tokens left only if no account wants more, so any account may spend them.
func (b *Bucket) share() {
	clients := b.weigh(everyAccount)
	for _, a := range b.accounts {
		a.portion = a.weight / clients
	}
	for k := range kinds {
		for b.level[k] > dust {
			parts := b.weigh(func(a *Account) bool { return b.wants(a, k) > dust })
			if parts == 0 {
				break
			}
			part := b.level[k] / parts
			for _, a := range b.accounts {
				if a.weight > 0 {
					given := min(b.wants(a, k), part*a.weight)
					a.credit[k] += given
					b.level[k] -= given
				}
			}
		}
	}
}

func everyAccount(*Account) bool { return true }

// weigh sets the weights of the selected accounts so that the accounts of each client add up to 1, and returns the sum
// of all weights. The other accounts get weight 0.
func (b *Bucket) weigh(selected func(*Account) bool) (sum float64) {
	if b.counts == nil {
		b.counts = map[string]int{}
	}
	clear(b.counts)
	for _, a := range b.accounts {
		a.weight = 0
		if selected(a) {
			a.weight = float64(max(1, a.clients))
			b.counts[a.Client]++
		}
	}
	for _, a := range b.accounts {
		if a.weight > 0 && a.Client != "" {
			a.weight /= float64(b.counts[a.Client])
		}
		sum += a.weight
	}
	return sum
}

// wants returns how many more tokens an account accepts. A connection's account holds some tokens ahead of its
// requests. A writer queues only one request at a time, so without those tokens it would start only one in each Tick
// beside a reader that queues all its requests.
func (b *Bucket) wants(a *Account, kind int) float64 {
	ahead := b.rate[kind] * (2 * Tick).Seconds()
	switch {
	case a.clients > 0:
		ahead = a.asked[kind]
	case a.Waits():
		ahead = max(ahead, a.firstCost()[kind])
	default:
		ahead *= a.portion
	}
	return ahead - a.credit[kind]
}

func (b *Bucket) covers(a *Account, kind int, cost float64) bool {
	return b.rate[kind] == 0 || cost <= a.credit[kind]+b.level[kind]+dust
}

// pay takes cost from the account's tokens, and any remainder from the bucket's. If together they do not cover it, pay
// takes nothing and returns false.
func (b *Bucket) pay(a *Account, cost Amount) bool {
	if !b.covers(a, Requests, cost[Requests]) || !b.covers(a, Bytes, cost[Bytes]) {
		return false
	}
	for k := range kinds {
		own := min(a.credit[k], cost[k])
		a.credit[k] -= own
		b.level[k] = max(0, b.level[k]-(cost[k]-own))
	}
	return true
}

func (a *Account) firstCost() Amount {
	if !a.Waits() {
		return Amount{}
	}
	return a.queue[0].Cost
}

func (a *Account) start(now time.Duration) {
	r := a.queue[0]
	a.queue[0] = nil
	a.queue = a.queue[1:]
	a.since = now
	a.seen = now
	r.Start()
}
