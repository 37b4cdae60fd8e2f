package relay

import (
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// linkToB is a link to server b.
type linkToB struct {
	version uint16
	private bool
}

func (l linkToB) Can(c wire.Capability) bool { return c.In(l.version) }
func (l linkToB) Private() bool              { return l.private }
func (linkToB) Peer() record.ServerID        { return b }

func TestIdentityTravelsOnlyBetweenNewServersOnPrivateLinks(t *testing.T) {
	const sent = `{"kind":"certificate","name":"eve\n","role":"viewer","from":"192.0.2.1:9","at":"a"}` + "\n{}\n"
	eve := access.Identity{Kind: access.Certificate, Name: "eve\n", Role: access.Viewer, From: "192.0.2.1:9", At: "a"}
	plain := &wire.Ask{Method: "POST", Path: "/v1/x", Body: []byte("{}\n")}
	identified := &wire.Ask{Method: "FOR POST", Path: "/v1/x", Body: []byte(sent)}
	for _, tt := range []struct {
		link    linkToB
		onWire  *wire.Ask
		arrives access.Identity
	}{
		{linkToB{7, true}, identified, eve},
		{linkToB{7, false}, plain, access.Identity{}},
		{linkToB{6, true}, plain, access.OfServer("b")},
	} {
		q, err := addIdentity(access.With(t.Context(), eve), tt.link, plain)
		if err != nil || !reflect.DeepEqual(q, tt.onWire) {
			t.Fatalf("%+v: sent %+v, %v; want %+v", tt.link, q, err, tt.onWire)
		}
		q, identify := takeIdentity(tt.link, q)
		if id, _ := access.From(identify(t.Context())); !reflect.DeepEqual(id, tt.arrives) || !reflect.DeepEqual(q, plain) {
			t.Errorf("%+v: %+v arrives for %+v, want %+v", tt.link, q, id, tt.arrives)
		}
	}
	_, identify := takeIdentity(linkToB{7, false}, identified)
	if id, _ := access.From(identify(t.Context())); id.Role != "" {
		t.Errorf("a link without TLS is believed about %v", id)
	}
	eve.Projects = []string{"shop"}
	if _, err := addIdentity(access.With(t.Context(), eve), linkToB{6, true}, plain); err == nil {
		t.Error("a server of 0.4.0 is asked for a viewer of one project")
	}
}
