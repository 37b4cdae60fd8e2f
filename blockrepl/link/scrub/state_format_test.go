package scrub

import (
	"encoding/json"
	"testing"
)

func TestFormatOfAnOwedBreak(t *testing.T) {
	var st State
	if err := json.Unmarshal([]byte(`{"since":"2001-09-09T01:46:40Z","owes_break":true}`), &st); err != nil || !st.OwesBreak {
		t.Errorf("got %+v, %v", st, err)
	}
}
