package daemon

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
)

type reconnectingClient struct{ closed bool }

func (c *reconnectingClient) Gone() bool  { return c.closed }
func (c *reconnectingClient) Abort(error) { c.closed = true }

// releasedReconnect serves a reconnect, if its body has only the field that release 0.5.0 knows.
type releasedReconnect struct{ admission *admission }

func (s releasedReconnect) RoundTrip(r *http.Request) (*http.Response, error) {
	body, _ := io.ReadAll(r.Body) // it is in memory
	if string(body) != `{"volume":"vol0"}` {
		return nil, fmt.Errorf("release 0.5.0 cannot decode %s", body)
	}
	answer := httptest.NewRecorder()
	s.admission.serveReconnect(answer, httptest.NewRequest(r.Method, r.URL.String(), bytes.NewReader(body)))
	return answer.Result(), nil
}

func TestReconnectSparesAClientThatHasTheSize(t *testing.T) {
	for size, want := range map[int64]bool{0: true, 1 << 20: false, 2 << 20: true} {
		a, c := newAdmission(nil), new(reconnectingClient)
		r := &door.Request{Export: client.ExportName{Volume: "vol0", Reconnects: true}}
		a.sessions[&session{Request: r, client: c, sizeBytes: 1 << 20}] = true
		_, err := client.NewWithTransport("unix:test", releasedReconnect{a}).Reconnect(t.Context(), client.ReconnectRequest{Volume: "vol0", SizeBytes: size})
		if err != nil {
			t.Fatal(err)
		}
		if c.closed != want {
			t.Errorf("size %d: closed is %t, want %t", size, c.closed, want)
		}
	}
}

// The server cannot see whether a QEMU has reconnect-delay.
func TestReconnectClosesAQEMUOnlyIfAskedTo(t *testing.T) {
	a, c := newAdmission(nil), new(reconnectingClient)
	r := &door.Request{Export: client.ExportName{Volume: "vol0", Token: 5}, Resends: true, Stays: true, Process: true}
	a.sessions[&session{Request: r, client: c, writes: true, sizeBytes: 1 << 20}] = true
	if a.reconnect(client.ReconnectRequest{Volume: "vol0", SizeBytes: 2 << 20}); c.closed {
		t.Error("the connection is closed")
	}
	device := new(reconnectingClient)
	a.sessions[&session{Request: &door.Request{Export: client.ExportName{Volume: "vol0"}}, client: device, writes: true, sizeBytes: 1 << 20}] = true
	if a.reconnect(client.ReconnectRequest{Volume: "vol0", SizeBytes: 2 << 20, QEMU: true}); !c.closed || device.closed {
		t.Errorf("QEMU is closed: %t, and nbd-client: %t; want only QEMU", c.closed, device.closed)
	}
}
