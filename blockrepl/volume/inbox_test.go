package volume

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

func TestFullInboxOfAHungLoopDropsRecordsOnly(t *testing.T) {
	in := newInbox()
	receive := func(m wire.Message, n int) { in.receive(replica.Received{Msg: m}, n) }
	receive(&wire.Append{}, inboxBytesMax+1)
	receive(&wire.Heartbeat{}, 0)
	receive(&wire.Append{}, 1)
	receive(&wire.Forward{}, 1)
	if got := len(in.take().events); got != 3 {
		t.Errorf("the loop finds %d messages, want all but the second Append", got)
	}
	receive(&wire.Append{}, 1)
	if got := len(in.take().events); got != 1 {
		t.Errorf("the loop finds %d messages after it woke, want 1", got)
	}
}
