package client

import (
	"crypto/tls"
	"net"
	"net/http"
	"testing"
)

// failingTransport ends each request with its error.
type failingTransport struct{ err error }

func (f failingTransport) RoundTrip(*http.Request) (*http.Response, error) { return nil, f.err }

func TestAlertAfterTheRequestIsNoRefusal(t *testing.T) {
	const badRecordMAC, certificateExpired, unknownCA, protocolVersion = 20, 45, 48, 70
	alert := func(code tls.AlertError) error { return &net.OpError{Op: "remote error", Err: code} }
	for _, tt := range []struct {
		err  error
		want Outcome
	}{
		{alert(certificateExpired), OutcomeRefused},
		{alert(unknownCA), OutcomeRefused},
		{handshakeAlert{alert(protocolVersion)}, OutcomeRefused},
		{alert(badRecordMAC), OutcomeUnknown},
	} {
		c := NewWithTransport("", failingTransport{tt.err})
		c.remote = true
		if _, err := c.Retire(t.Context(), RetireRequest{Server: "b"}); OutcomeOf(err) != tt.want {
			t.Errorf("%v: got %v, want the outcome %s", tt.err, err, tt.want)
		}
	}
}
