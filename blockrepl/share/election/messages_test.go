package election

import (
	"bytes"
	"encoding/json"
	"os"
	"reflect"
	"testing"
)

func TestHandoverKeepsItsFormat(t *testing.T) {
	type exchange struct {
		Order  Order  `json:"order"`
		Report Report `json:"report"`
	}
	for file, handover := range map[string]Handover{"handover.json": {Token: 7, To: "b"}, "no-handover.json": {}} {
		golden, err := os.ReadFile("testdata/" + file)
		if err != nil {
			t.Fatal(err)
		}
		want := exchange{Order{VolumeID: "v1", Action: Yield, Handover: handover}, Report{VolumeID: "v1", Handover: handover}}
		var got exchange
		if err := json.Unmarshal(golden, &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: read %+v, %v; want %+v", file, got, err, want)
		}
		if text, err := json.Marshal(want); err != nil || !bytes.Equal(text, bytes.TrimSpace(golden)) {
			t.Errorf("%s: wrote %s, %v; want %s", file, text, err, golden)
		}
	}
}
