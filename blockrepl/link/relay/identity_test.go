package relay

import (
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

func TestIdentityTravelsOnlyOnPrivateLinks(t *testing.T) {
	const sent = `{"kind":"certificate","name":"eve\n","role":"viewer","from":"192.0.2.1:9","at":"a"}` + "\n{}\n"
	eve := access.Identity{Kind: access.Certificate, Name: "eve\n", Role: access.Viewer, From: "192.0.2.1:9", At: "a"}
	plain := &wire.Ask{Method: "POST", Path: "/v1/x", Body: []byte("{}\n")}
	identified := &wire.Ask{Method: "FOR POST", Path: "/v1/x", Body: []byte(sent)}
	for _, tt := range []struct {
		private bool
		onWire  *wire.Ask
		arrives access.Identity
	}{
		{true, identified, eve},
		{false, plain, access.Identity{}},
	} {
		q := addIdentity(access.With(t.Context(), eve), plain, tt.private)
		if !reflect.DeepEqual(q, tt.onWire) {
			t.Fatalf("private %v: sent %+v, want %+v", tt.private, q, tt.onWire)
		}
		q, identify := takeIdentity(q, tt.private)
		if id, _ := access.From(identify(t.Context())); !reflect.DeepEqual(id, tt.arrives) || !reflect.DeepEqual(q, plain) {
			t.Errorf("private %v: %+v arrives for %+v, want %+v", tt.private, q, id, tt.arrives)
		}
	}
	_, identify := takeIdentity(identified, false)
	if id, _ := access.From(identify(t.Context())); id.Role != "" {
		t.Errorf("a link without TLS is believed about %v", id)
	}
}
