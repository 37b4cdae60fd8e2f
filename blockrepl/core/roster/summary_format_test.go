package roster

import (
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestFormatOfAnAcceptedImage(t *testing.T) {
	const plain, accepted = `{"other":1}`, `{"other":1,"accepted_image":true}`
	if got := string(WithAcceptedImage([]byte(plain))); got != accepted {
		t.Errorf("got %s, want %s", got, accepted)
	}
	for stored, want := range map[string]bool{plain: false, accepted: true} {
		if got := AcceptsImage(record.NewState(record.KindEpoch, []byte(stored))); got != want {
			t.Errorf("%s: got %v, want %v", stored, got, want)
		}
	}
}
