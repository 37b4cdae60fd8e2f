package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a master whose journal begins after the end of a returning server's. Does: borrows the records in between
// from the servers in sync, which spares the returning server a resync and the loss of its snapshots. Goes to: the link
// to the returning server.

// borrowBytes is the size of the records that are borrowed at a time, for one returning server.
const borrowBytes = 4 << 20

// Lenders is the interface through which a Borrower reaches its volume and the volume's other servers.
type Lenders interface {
	StatusSoon(context.Context) (replica.Status, error)
	// Borrow returns at least one of a peer's records from..to, and up to about bytesMax.
	Borrow(ctx context.Context, peer record.ServerID, from, to record.Seq, bytesMax int64) ([]*record.Record, error)
	// Go runs f in a goroutine that the volume waits for, unless the volume is stopping.
	Go(f func(context.Context))
	// Restream makes the links to other servers resume streaming the volume's records. The Borrower calls it once the
	// records that a link was waiting for have arrived.
	Restream()
}

// Borrower supplies records from before the start of the local journal. It is safe for concurrent use.
type Borrower struct {
	v Lenders

	mu    sync.Mutex // guards the fields below; no I/O under it
	below record.Seq // only records with lower numbers are borrowed
	busy  bool       // a request to a peer is under way; only one runs at a time
	loans []loan     // at most one for each member
}

// loan holds the records that a peer has supplied from number from on, or the error of asking for them.
type loan struct {
	from record.Seq
	recs []*record.Record
	err  error
}

// NewBorrower returns a Borrower that supplies nothing until Position has succeeded.
func NewBorrower(v Lenders) *Borrower { return &Borrower{v: v} }

// Position finds the position (number and checksum) of record at by borrowing the record after it, and passes the
// result to done in another goroutine. first is the lowest record number that the state machine keeps; only records
// below it are borrowed afterwards.
func (b *Borrower) Position(at, first record.Seq, done func(record.Pos, error)) {
	b.v.Go(func(ctx context.Context) {
		recs, err := b.borrow(ctx, at+1, at+1)
		if err != nil {
			done(record.Pos{}, err)
			return
		}
		b.mu.Lock()
		b.below = first
		b.loans = nil
		b.mu.Unlock()
		done(record.Pos{Seq: at, Sum: recs[0].Prev}, nil)
	})
}

// Records returns a prefix of the borrowed records from..to, within the two limits. While they are still being fetched,
// it returns neither records nor an error, and it calls Restream when they have arrived.
func (b *Borrower) Records(from, to record.Seq, recordsMax int, bytesMax int64) ([]*record.Record, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if from >= b.below {
		return nil, errors.New("they are trimmed")
	}
	i := slices.IndexFunc(b.loans, func(l loan) bool { return l.from == from })
	if i < 0 {
		b.startLocked(from, min(to, b.below-1))
		return nil, nil
	}
	l := b.loans[i]
	n := 0
	for bytes := int64(0); n < min(len(l.recs), recordsMax) && l.recs[n].Seq <= to; n++ {
		bytes += int64(len(l.recs[n].Raw))
		if n > 0 && bytes > bytesMax {
			break
		}
	}
	b.loans[i] = (loan{from: from + record.Seq(n), recs: l.recs[n:]})
	if n == len(l.recs) {
		b.loans = slices.Delete(b.loans, i, i+1)
	}
	return l.recs[:n], l.err
}

func (b *Borrower) startLocked(from, to record.Seq) {
	if b.busy {
		return
	}
	b.busy = true
	b.v.Go(func(ctx context.Context) {
		recs, err := b.borrow(ctx, from, to)
		b.mu.Lock()
		b.busy = false
		b.loans = append(b.loans[max(0, len(b.loans)+1-replica.MembersMax):], loan{from, recs, err})
		b.mu.Unlock()
		b.v.Restream()
	})
}

// borrow asks the servers in sync for the records from..to, one server after the other. Their records from before the
// start of the local journal are committed, and so belong to this server's history too.
func (b *Borrower) borrow(ctx context.Context, from, to record.Seq) ([]*record.Record, error) {
	status, err := b.v.StatusSoon(ctx)
	for _, p := range status.Peers {
		if !p.InSync {
			continue
		}
		recs, refusal := b.v.Borrow(ctx, p.Server, from, to, borrowBytes)
		if refusal == nil {
			return recs, nil
		}
		err = errors.Join(err, refusal)
	}
	return nil, errors.Join(fmt.Errorf("no other server has record %d", from), err)
}
