package daemon

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/nbd"
)

// Zeroes stayed allocated whatever the client allowed, and the part that had been read
// was shown as data by block status.
func TestZeroesBecomeAHoleIfTheClientAllowsIt(t *testing.T) {
	for _, tt := range []struct {
		r    nbd.Write
		want volume.OpKind
	}{
		{nbd.Write{Op: nbd.OpZero, Len: 1 << 20}, volume.OpHole},
		{nbd.Write{Op: nbd.OpZero, Len: 1 << 20, NoHole: true}, volume.OpZero},
		{nbd.Write{Op: nbd.OpZero, Len: 4096}, volume.OpZero},
		{nbd.Write{Op: nbd.OpTrim, Len: 512}, volume.OpTrim},
		{nbd.Write{Op: nbd.OpWrite, Len: 1 << 20}, volume.OpWrite},
	} {
		if got := opKind(&tt.r); got != tt.want {
			t.Errorf("%+v becomes kind %d, want %d", tt.r, got, tt.want)
		}
	}
}

// Bug: the loss of the peer that had a snapshot's dirty blocks reached the client as an I/O error.
func TestLostPeerCausesNoErrorReply(t *testing.T) {
	for _, lost := range []error{new(relay.UnreachableError), new(relay.NoReplyError)} {
		if err := clientError(errors.Join(lost)); !errors.Is(err, nbd.ErrHang) {
			t.Errorf("%T is answered with an error", lost)
		}
	}
}
