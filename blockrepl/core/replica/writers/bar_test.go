package writers

import (
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// The texts are the stored forms. The first client map is one of release 0.5.0.
func TestStoredMarksLeadToTheStoredBarsAndHandshakes(t *testing.T) {
	clients, err := Decode([]byte(`{"AsOf":1,"Size":512,"Entries":[{"Identity":"old","Gen":1,"Server":"a","Token":0,"Attached":true}]}`))
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		attachment uint64
		mark       string
	}{
		{0, `{"identity":"vm","token":4,"takeover":true,"tokenless":true,"handshake":{"seq":1,"time":9}}`},
		{2, `{"detach":true,"broken":true}`},
		{0, `{"detach":true,"bookmark":{"name":"","done":true,"bars":{"add":[{"identity":"idle"},{"identity":"far","token":8}]}}}`},
		{0, `{"detach":true,"bookmark":{"name":"","done":true,"bars":{"admit":"idle"}}}`},
	} {
		rec := record.NewState(record.KindMark, []byte(step.mark))
		rec.Volume, rec.Origin, rec.Attachment = record.VolumeID{1}, record.MustServerID("a"), step.attachment
		rec.Seal(record.Epoch{Counter: 1, Server: rec.Origin}, record.Pos{Seq: clients.AsOf}, 1)
		change, _ := ChangeOf(rec)
		clients.Apply(&change, false)
	}
	const want = `{"AsOf":5,"Size":512,"Entries":[{"Identity":"far","Gen":0,"Server":"","Token":8,"Attached":false,"S":2},` +
		`{"Identity":"old","Gen":1,"Server":"a","Token":0,"Attached":false,"S":2},` +
		`{"Identity":"vm","Gen":2,"Server":"a","Token":4,"Attached":false,"S":1}],"Handshakes":[{"gen":2,"seq":1,"time":9}]}`
	again, err := Decode(clients.Encode())
	if got := string(again.Encode()); got != want || err != nil {
		t.Errorf("got %s, %v\nwant %s", got, err, want)
	}
}
