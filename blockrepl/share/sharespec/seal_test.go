package sharespec_test

import (
	"bytes"
	"encoding/json"
	"net/netip"
	"os"
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// share050 has what release 0.5.0 keeps of the shares in this file.
type share050 struct {
	Kind    client.ShareKind `json:"kind"`
	Address netip.Prefix     `json:"address"`
	Allow   []netip.Prefix   `json:"allow"`
	Serial  string           `json:"serial"`
}

func sentAs[T any](t *testing.T, value any) (received T) {
	t.Helper()
	if err := json.Unmarshal(directory.Encode(value), &received); err != nil {
		t.Fatal(err)
	}
	return received
}

func plainShare() sharemeta.ShareDefinition {
	address := netip.MustParsePrefix("10.0.0.200/24")
	spec := client.ShareSpec{Kind: client.ShareNFS, Address: address, Allow: []netip.Prefix{address.Masked()}}
	return sharemeta.ShareDefinition{ShareSpec: spec, Serial: "0123456789abcdef0123456789abcdef"}
}

func TestShareThatRelease050HasStoredIsServedOnlyIfItIsWhole(t *testing.T) {
	for name, change := range map[string]func(*sharemeta.ShareDefinition){
		"plain":     func(*sharemeta.ShareDefinition) {},
		"read-only": func(d *sharemeta.ShareDefinition) { d.Rules = []string{"10.0.0.17=ro"} },
		"groups":    func(d *sharemeta.ShareDefinition) { d.LookUpGroups = true },
		"lease":     func(d *sharemeta.ShareDefinition) { d.LeaseSeconds = 300 },
		"shared":    func(d *sharemeta.ShareDefinition) { d.SharedVolume = true },
		"stopped":   func(d *sharemeta.ShareDefinition) { d.Stopped = true },
	} {
		d := plainShare()
		change(&d)
		if got := sentAs[sharemeta.ShareDefinition](t, d); !reflect.DeepEqual(got, d) {
			t.Errorf("%s: a server reads %+v, want %+v", name, got, d)
		}
		old := sentAs[share050](t, d)
		back := sentAs[sharemeta.ShareDefinition](t, old)
		if !d.Stopped { // a server sends no stopped share
			sent := election.Definition{Share: d.Of(new(directory.Volume)), SharedVolume: d.SharedVolume}
			if got := sentAs[election.Definition](t, sent); !reflect.DeepEqual(got, sent) {
				t.Errorf("%s: a gateway reads %+v, want %+v", name, got, sent)
			}
		}
		if serves := !back.Stopped && sharespec.Check(&back.ShareSpec) == nil; serves != (name == "plain") {
			t.Errorf("%s: a server would serve the stored share: %t", name, serves)
		}
		if got := directory.Later(0, back, d); !reflect.DeepEqual(got, d) {
			t.Errorf("%s: a merge with the old server's copy gives %+v", name, got)
		}
	}
}

func TestDefaultLeaseNeedsNoSeal(t *testing.T) {
	d := plainShare()
	d.LeaseSeconds = 90
	if got := sentAs[share050](t, d).Kind; got != client.ShareNFS {
		t.Errorf("got the kind %q", got)
	}
}

func TestArchivedShareComesBackOnlyWithItsRules(t *testing.T) {
	d := plainShare()
	d.Rules = []string{"10.0.0.17=ro"}
	share := d.Of(new(directory.Volume))
	archived := sharespec.Sealed(&share)
	if got := sharespec.FromArchive(archived); !got.Equal(&share) {
		t.Errorf("got %+v, want %+v", got, share)
	}
	if got := sharespec.FromArchive(sentAs[*client.Share](t, sentAs[share050](t, archived))); got != nil {
		t.Errorf("without its rules, got %+v", got)
	}
}

func TestSealedShareKeepsItsFormat(t *testing.T) {
	text, err := os.ReadFile("testdata/sealed.json")
	if err != nil {
		t.Fatal(err)
	}
	d := sentAs[sharemeta.ShareDefinition](t, json.RawMessage(text))
	if err := sharespec.Check(&d.ShareSpec); err != nil || !d.Stopped || !bytes.Equal(directory.Encode(d), bytes.TrimSpace(text)) {
		t.Errorf("got %+v, %v, which is stored as %s", d, err, directory.Encode(d))
	}
}
