package sharemeta

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestStoredStrandedClientsAreReadAndBounded(t *testing.T) {
	text, err := os.ReadFile("testdata/stranded.json")
	if err != nil {
		t.Fatal(err)
	}
	var stored directory.Entry
	if err := json.Unmarshal(text, &stored); err != nil {
		t.Fatal(err)
	}
	metadata, _ := new(directory.Metadata).Merge(stored)
	id := record.VolumeID{1}
	share := StrandedShare{Serial: "0123456789abcdef0123456789abcdef", Target: "iqn.2026-01.example:vm1", Clients: []netip.Addr{netip.MustParseAddr("10.0.0.7")}, Replaced: true}
	if got, want := AllStranded(metadata), []Stranded{{id, 3, []StrandedShare{share}}}; !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
	if got := EditStranded(metadata, id, func(list []StrandedShare) []StrandedShare { return list }); got != nil {
		t.Errorf("an unchanged list is stored again: %v", got)
	}
	for i := range strandedMax {
		add := func(list []StrandedShare) []StrandedShare { return append(list, StrandedShare{Serial: fmt.Sprint(i)}) }
		metadata, _ = metadata.Merge(EditStranded(metadata, id, add)...)
	}
	if got := AllStranded(metadata)[0].Shares; len(got) != strandedMax || got[0].Serial != "0" {
		t.Errorf("got %+v, want the newest %d", got, strandedMax)
	}
}

func TestIdleSharesAreForgottenFirst(t *testing.T) {
	for idleFrom, want := range map[int]string{1: "02345678", strandedMax: "12345678"} {
		entries := EditStranded(&directory.Metadata{}, record.VolumeID{1}, func(list []StrandedShare) []StrandedShare {
			for i := range strandedMax + 1 {
				list = append(list, StrandedShare{Serial: fmt.Sprint(i), Idle: i >= idleFrom})
			}
			return list
		})
		metadata, _ := new(directory.Metadata).Merge(entries...)
		var got string
		for _, share := range AllStranded(metadata)[0].Shares {
			got += share.Serial
		}
		if got != want {
			t.Errorf("idle from %d: got the serials %s, want %s", idleFrom, got, want)
		}
	}
}

func TestStoredInheritedShareIsForgottenBeforeOlderOnes(t *testing.T) {
	text, err := os.ReadFile("testdata/stranded-inherited.json")
	if err != nil {
		t.Fatal(err)
	}
	var stored directory.Entry
	if err := json.Unmarshal(text, &stored); err != nil {
		t.Fatal(err)
	}
	metadata, _ := new(directory.Metadata).Merge(stored)
	want := []StrandedShare{{Serial: "a"}, {Serial: "b", Replaced: true, Inherited: true}, {Serial: "c", Idle: true}}
	if got := AllStranded(metadata)[0].Shares; !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
	metadata, _ = metadata.Merge(EditStranded(metadata, record.VolumeID{1}, func(list []StrandedShare) []StrandedShare {
		for len(list) <= strandedMax {
			list = append(list, StrandedShare{Serial: fmt.Sprint(len(list))})
		}
		return list
	})...)
	if got := AllStranded(metadata)[0].Shares; got[0].Serial != "a" || got[1].Serial != "c" {
		t.Errorf("got %+v, want all but the inherited share", got)
	}
}
