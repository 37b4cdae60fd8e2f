package archive

import (
	"context"
	"testing"
)

func TestStoppingServerReleasesItsLock(t *testing.T) {
	store, err := Open("file://" + t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	a := &Archive{Store: store, Volume: volumeID}
	running, stop := context.WithCancel(t.Context())
	lock, err := a.Lock(running, "b")
	stop()
	if err != nil {
		t.Fatal(err)
	}
	if err := (&Copy{lock: lock}).Cancel(running); err != nil {
		t.Errorf("release: %v", err)
	}
	if _, err := a.Lock(t.Context(), "c"); err != nil {
		t.Errorf("the next server: %v", err)
	}
}
