package dirsync

import (
	"errors"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestShareOfAnOvertakenCommandIsNotReportedAsStored(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		share := sharemeta.Share{Volume: record.VolumeID{1}}
		first, err := promise(w.nodes[0], share)
		if err != nil {
			t.Fatal(err)
		}
		if err := w.nodes[1].CatchUp(w.t.Context(), false); err != nil {
			t.Fatal(err)
		}
		if _, err := promise(w.nodes[1], share); err != nil {
			t.Fatal(err)
		}
		share.Definition = &sharemeta.ShareDefinition{Serial: "1"}
		if err := first.Store(w.t.Context(), share); !errors.Is(err, ErrOvertaken) {
			t.Errorf("got %v, want that the command was overtaken", err)
		}
	})
}

func TestStoredSharesAreRead(t *testing.T) {
	metadata, err := Read("testdata/shares", datadir.OSFiles{})
	if err != nil {
		t.Fatal(err)
	}
	id := record.VolumeID{1}
	want := []sharemeta.ServableShare{{ID: id, SizeBytes: 1 << 20, Version: 2, Secret: client.ShareSecret{User: "esx", Password: "twelve-chars"},
		Share: client.Share{Volume: "vm1", VolumeID: id.String(), Serial: "0123456789abcdef0123456789abcdef", Target: "iqn.2026-01.example:vm1", Authenticated: true,
			ShareSpec: client.ShareSpec{Kind: client.ShareISCSI, Address: netip.MustParsePrefix("10.0.0.201/24"), Initiators: []string{"iqn.2026-01.example:esx"}, BlockSize: 4096}}}}
	if got := sharemeta.AllServable(metadata); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := sharemeta.EntryIn(metadata, record.VolumeID{2}); !got.Pending || got.Definition.Port != 20500 || len(got.Definition.Allow) != 1 {
		t.Errorf("the pending share is %+v", got)
	}
	if got := sharemeta.AllDormant(metadata); len(got) != 1 || got[0].Volume != "restored" || got[0].Kind != client.ShareNFS {
		t.Errorf("the dormant shares are %+v", got)
	}
}

func TestStoredStateOfAShareIsRead(t *testing.T) {
	metadata, err := Read("testdata/share-state", datadir.OSFiles{})
	if err != nil {
		t.Fatal(err)
	}
	want := sharemeta.ShareState{Volume: record.VolumeID{1}, Number: 7, Created: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), Token: 99, Call: 4, Data: []byte("reserved")}
	if err := want.Epoch.UnmarshalText([]byte("2.b")); err != nil {
		t.Fatal(err)
	}
	if got := sharemeta.StateIn(metadata, want.Volume); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	// The unfinished store of an earlier master may have a higher number.
	earlier := want
	earlier.Number++
	if err := earlier.Epoch.UnmarshalText([]byte("1.a")); err != nil {
		t.Fatal(err)
	}
	if _, changed := metadata.Merge(earlier.Entry()); len(changed) > 0 {
		t.Errorf("the entry of an earlier master has won")
	}
}
