package archive_test

import (
	"context"
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
)

// Never change this text, because every later release must understand it.
func TestStoredLockKeepsItsFormat(t *testing.T) {
	if archive.ReleasedSuffix != ".released" {
		t.Errorf("got the suffix %s", archive.ReleasedSuffix)
	}
	var l archive.LockJSON
	if err := archive.DecodeJSON([]byte(`{"server":"b","seconds":180,"deletes":true}`), &l); err != nil || l != (archive.LockJSON{Server: "b"}) {
		t.Errorf("got %+v, %v", l, err)
	}
}

// Another server's lock holds until it expires, and at most one of two concurrent servers wins.
func TestOneServerAtATimeMakesABase(t *testing.T) {
	a := &archive.Archive{Store: storetest.NewMemoryStore(), Volume: modeltest.VolumeID}
	ctx := context.Background()
	if _, err := a.Lock(ctx, "a"); err != nil {
		t.Fatal(err)
	}
	if _, err := a.Lock(ctx, "b"); !errors.Is(err, archive.ErrLocked) {
		t.Errorf("b beside a: %v, want ErrLocked", err)
	}
	if again, err := a.Lock(ctx, "a"); err != nil {
		t.Errorf("a, which started again: %v", err)
	} else if err := again.Release(ctx); err != nil {
		t.Error(err)
	}
	b, err := a.Lock(ctx, "b")
	if err != nil {
		t.Fatalf("b after a: %v", err)
	}
	m := a.Store.(*storetest.MemoryStore)
	m.Times[b.Path()] = m.Times[b.Path()].Add(-archive.LockFor)
	if _, err := a.Lock(ctx, "c"); err != nil {
		t.Errorf("c after b, which had died: %v", err)
	}
	if err := b.Renew(ctx); err != nil {
		t.Error(err)
	}
	b.SetRenewed(b.Renewed().Add(-archive.LockLate - 1))
	if err := b.Renew(ctx); !errors.Is(err, archive.ErrLocked) {
		t.Errorf("b, which slept, beside c: %v, want ErrLocked", err)
	}
}
