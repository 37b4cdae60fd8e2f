package daemon

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
)

type reconnectingClient struct{ closed bool }

func (c *reconnectingClient) Gone() bool  { return c.closed }
func (c *reconnectingClient) Abort(error) { c.closed = true }

func TestReconnectSparesAClientThatHasTheSize(t *testing.T) {
	for size, want := range map[int64]bool{0: true, 1 << 20: false, 2 << 20: true} {
		a, c := newAdmission(nil), new(reconnectingClient)
		r := &door.Request{Export: client.ExportName{Volume: "vol0", Reconnects: true}}
		a.sessions[&session{Request: r, client: c, sizeBytes: 1 << 20}] = true
		a.reconnect(client.ReconnectRequest{Volume: "vol0", SizeBytes: size})
		if c.closed != want {
			t.Errorf("size %d: closed is %t, want %t", size, c.closed, want)
		}
	}
}
