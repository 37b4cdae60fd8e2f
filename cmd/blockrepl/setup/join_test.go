package setup

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestJoinOpensNBDOnlyWhereTheClusterDoes(t *testing.T) {
	for _, tt := range []struct{ door, local, open bool }{{false, false, true}, {false, true, false}, {true, false, false}} {
		p := &Plan{Dir: "/etc/blockrepl"}
		text, _, err := p.JoinedConfig(&client.JoinReport{Cluster: "lab", Server: "d", Addr: "10.0.0.4:10810", PeerTimeoutMS: 2000, LocalNBD: tt.local}, tt.door)
		if err != nil {
			t.Fatal(err)
		}
		if cfg, err := ParseConfig(text); err != nil || cfg.Door != tt.door || cfg.NBD[0].Local() == tt.open {
			t.Errorf("%+v: %v:\n%s", tt, err, text)
		}
	}
}
