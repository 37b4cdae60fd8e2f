package writers

import (
	"fmt"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// applyStored applies a mark, given in its stored form, to the client map of a shared volume.
func applyStored(clients *ClientMap, attachment record.Seq, mark string) {
	rec := record.NewState(record.KindMark, []byte(mark))
	rec.Volume, rec.Origin, rec.Attachment = record.VolumeID{1}, record.MustServerID("a"), uint64(attachment)
	rec.Seal(record.Epoch{Counter: 1, Server: rec.Origin}, record.Pos{Seq: clients.AsOf}, 1)
	change, _ := ChangeOf(rec)
	clients.Apply(&change, true)
}

// The texts are the stored forms.
func TestStoredMarksLeadToTheStoredStayersAndLiftedBars(t *testing.T) {
	clients := ClientMap{AsOf: 1, Size: 512}
	applyStored(&clients, 0, `{"identity":"vm","token":4,"stays":true}`)
	applyStored(&clients, 0, `{"detach":true,"bookmark":{"name":"","done":true,"bars":{"admit":"old","lift":"old"}}}`)
	const stored = `{"AsOf":3,"Size":512,"Entries":[{"Identity":"vm","Gen":2,"Server":"a","Token":4,"Attached":true}],` +
		`"Staying":[2],"Lifted":[1877909893089886326]}`
	if got := string(clients.Encode()); got != stored {
		t.Errorf("got %s\nwant %s", got, stored)
	}
	read, err := Decode([]byte(stored))
	if err != nil || !slices.Equal(read.Stayers(), []Bar{{"vm", 4}}) || read.InheritsBar("old", Inheritance{Barred: true}) {
		t.Errorf("got %+v, %v", read, err)
	}
}

func TestClientsThatHaveLeftDisplaceNoStayer(t *testing.T) {
	clients := ClientMap{AsOf: 1}
	applyStored(&clients, 0, `{"identity":"vm","token":4,"stays":true}`)
	for i := range 2 * stayingMax {
		applyStored(&clients, 0, fmt.Sprintf(`{"identity":"tool%d","token":1,"stays":true}`, i))
		applyStored(&clients, clients.AsOf, `{"detach":true}`)
	}
	if got := clients.Stayers(); !slices.Equal(got, []Bar{{"vm", 4}}) || len(clients.Staying) != stayingMax {
		t.Errorf("got %v, and %d generations", got, len(clients.Staying))
	}
}
