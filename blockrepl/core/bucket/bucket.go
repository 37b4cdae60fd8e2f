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
	// Patience, unless 0, bounds how long an account goes without starting a request. The request then starts unpaid.
	Patience time.Duration

	rate, level Amount
	at          time.Duration  // of the last Advance
	accounts    []*Account     // the active ones
	counts      map[string]int // of accounts by client; reused by weigh
}

// Account is one client connection, or another server's bucket. The zero value is ready.
type Account struct {
	// Client is equal for the connections of one client. An account without one is a client of its own.
	Client string

	credit Amount
	queue  []*Request    // oldest first
	since  time.Duration // when queue[0] became the first
	seen   time.Duration // when it was last active
	listed bool          // in Bucket.accounts

	asked   Amount // the tokens for which the other bucket last asked
	clients int    // of the other bucket; 0 for a connection

	weight  float64 // in clients, as of the last weigh
	portion float64 // of the rate if all accounts were busy, as of the last share
}

// Request is a request that waits.
type Request struct {
	Cost  Amount
	Start func() // called once, from a method of the Bucket, unless the request is withdrawn
}

// Rate returns the limits.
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

// Take pays for a request if that needs no waiting. Otherwise the caller may Queue it.
func (b *Bucket) Take(now time.Duration, a *Account, cost Amount) bool {
	b.touch(now, a)
	if len(a.queue) > 0 {
		return false
	}
	if now-b.at < Tick && b.pay(a, cost) { // old tokens would add to a full burst of new ones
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

// Queue adds a request after the account's others.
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

// Release starts all requests of an account, unpaid.
func (a *Account) Release() {
	for a.Waits() {
		a.start(a.since)
	}
}

// Advance distributes the tokens, and starts the requests that they pay for.
func (b *Bucket) Advance(now time.Duration) {
	b.retire(now)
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

// Needs returns the tokens that fill the reserve, whether it is low enough to ask for them, and the number of
// clients that share them.
func (b *Bucket) Needs() (want Amount, low bool, clients int) {
	for k := range kinds {
		full := b.rate[k] * Reserve.Seconds()
		want[k] = max(0, full-b.level[k])
		low = low || want[k] > full/2
	}
	return want, low, int(math.Round(b.weigh(everyAccount)))
}

// Lend answers the Needs of another bucket, whose account a is, with the tokens that it has earned so far. It
// continues to earn the rest, like that many clients, and collects it with its next call.
func (b *Bucket) Lend(now time.Duration, a *Account, want Amount, clients int) (lent Amount) {
	b.touch(now, a)
	a.asked = want
	a.clients = max(1, clients)
	b.Advance(now)
	for k := range kinds {
		if b.rate[k] > 0 {
			lent[k] = whole(k, min(a.credit[k], want[k]))
			a.credit[k] -= lent[k]
		}
	}
	return lent
}

// RequestParts is the number of parts in which the token of one request travels between buckets.
const RequestParts = 1024

// whole rounds tokens down to the units that a message between buckets can carry.
func whole(kind int, n float64) float64 {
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

// retire takes back the tokens of idle accounts.
func (b *Bucket) retire(now time.Duration) {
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

// share moves tokens to the clients in equal parts, and divides what one does not want among the others.
// Invariant: afterwards tokens are left only if no account wants more, so anyone may spend them.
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

// weigh sets the weights of the selected accounts so that each client has 1 in all, and returns their sum. The other
// accounts weigh nothing.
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

// wants returns how many more tokens an account accepts. A connection holds some ahead of its requests: a writer
// queues only one at a time, so beside a reader that queues all of its own it would start only one in each Tick.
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

// pay takes a cost from the account and the rest from the bucket, if together they cover it.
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
