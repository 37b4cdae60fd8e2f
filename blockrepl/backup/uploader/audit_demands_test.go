package uploader

import (
	"context"
	"errors"
	"io/fs"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAnAuditAfterTheDemandCounts(t *testing.T) {
	var d auditDemands
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	ask := func(since int64, wantNew bool, want error) {
		t.Helper()
		ticket, isNew := d.demand(at(since))
		if got := d.verdict(ticket, at(since)); isNew != wantNew || !errors.Is(got, want) {
			t.Fatalf("got %v, %v; want %v, %v", isNew, got, wantNew, want)
		}
	}
	ask(1, true, ErrAuditing)
	d.begin(at(2))
	ask(1, false, ErrAuditing) // polling does not repeat a long audit
	ask(3, true, ErrAuditing)
	d.pass(at(4))
	ask(1, false, nil) // a later wait does not hold up an earlier one
	ask(3, true, ErrAuditing)

	d.begin(at(7))
	d.noteRound(false, fs.ErrPermission)
	ask(3, false, fs.ErrPermission)
	d.noteRound(true, nil)
	ask(3, false, ErrUnrestorable)
	d.pass(at(5)) // by the earlier listings of another clone
	ask(3, false, nil)
	ask(6, true, ErrAuditing)

	d.begin(at(8))
	d.demandAfterLoss(at(9))
	d.pass(at(10))
	ask(6, false, ErrUnrestorable)
	d.begin(at(11))
	d.pass(at(12))
	ask(6, false, nil)
}

func TestAllRequestsGetTheirVerdictAtOnce(t *testing.T) {
	for want, end := range map[error]func(*auditDemands, context.CancelFunc){
		nil:              func(d *auditDemands, _ context.CancelFunc) { d.pass(time.Now()); d.noteRound(false, nil) },
		fs.ErrPermission: func(d *auditDemands, _ context.CancelFunc) { d.noteRound(false, fs.ErrPermission) },
		ErrUnrestorable:  func(d *auditDemands, _ context.CancelFunc) { d.demandAfterLoss(time.Now()) },
		ErrAuditing:      func(_ *auditDemands, cancel context.CancelFunc) { cancel() },
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var d auditDemands
			since := time.Now()
			ticket, _ := d.demand(since)
			verdicts := make(chan error, 2)
			for range cap(verdicts) {
				go func() { verdicts <- d.awaitVerdict(ctx, ticket, since) }()
			}
			synctest.Wait()
			d.noteRound(false, nil) // a round that has found no free slot
			synctest.Wait()
			d.begin(since)
			end(&d, cancel)
			for range cap(verdicts) {
				if got := <-verdicts; !errors.Is(got, want) || time.Since(since) != 0 {
					t.Errorf("got %v after %v, want %v at once", got, time.Since(since), want)
				}
			}
		})
	}
}
