package election

import (
	"testing"
	"time"
)

func TestOnlyAClientThatATakeoverHasDisconnectedIsAwaited(t *testing.T) {
	w := served(t, 1, 3)
	wantAfter := func(d time.Duration, awaited int) {
		t.Helper()
		w.run(d)
		if got := w.master.Status(); len(got.AwaitedClients) != awaited || got.ClientsUnknown {
			w.failf("got %+v, want %d awaited clients", got, awaited)
		}
	}
	w.hosts[0].process = nil
	w.clientOff = true
	wantAfter(returnWait, 1)
	wantAfter(unplannedMax, 0)

	w.clientOff = false
	wantAfter(2*time.Second, 0)
	w.clientOff = true // it leaves a share that is served
	wantAfter(2*time.Second, 0)
	w.server().process = nil
	wantAfter(unplannedMax, 0)
}
