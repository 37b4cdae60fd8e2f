package uploader

import (
	"errors"
	"io/fs"
	"testing"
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
