package client

import (
	"encoding/json"
	"runtime"
	"slices"
	"testing"
)

// A slice in KeptVolume once kept programs that use == from compiling.
func TestKeptVolumeStaysComparable(t *testing.T) {
	decode := func(text string) (v KeptVolume) {
		t.Helper()
		if err := json.Unmarshal([]byte(text), &v); err != nil {
			t.Fatal(err)
		}
		if back, err := json.Marshal(v); err != nil || string(back) != text {
			t.Errorf("%s encodes as %s, %v", text, back, err)
		}
		return v
	}
	const head = `{"name":"v~1","uuid":"1","size_bytes":512,"kept_seconds":9`
	first := decode(head + `,"servers":["a","b"]}`)
	runtime.GC()
	if again := decode(head + `,"servers":["a","b"]}`); again != first {
		t.Errorf("%+v differs from %+v", again, first)
	}
	if other := decode(head + `,"servers":["a"]}`); other == first {
		t.Errorf("%+v equals a volume on other servers", other)
	}
	if !slices.Equal(first.Servers, []string{"a", "b"}) {
		t.Errorf("servers %q, want a and b", first.Servers)
	}
	if none := decode(head + `}`); none.Servers != nil {
		t.Errorf("servers %q, want none", none.Servers)
	}
}
