package attach

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestOnlyAVolumeWithoutAnyDataIsAllZeroes(t *testing.T) {
	server := startServer(t)
	const sizeBytes = statusBytes + 3*scanBytes + 4096
	server.resizeTo(sizeBytes)
	disk, err := client.Open(t.Context(), "vol0", server.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	for _, step := range []struct {
		name string
		off  int64
		data []byte
		want bool
	}{
		{"never written", 0, nil, true},
		{"written zeroes", 4096, make([]byte, 2*scanBytes+512), true},
		{"the last byte", sizeBytes - 1, []byte{1}, false},
		{"the last byte cleared", sizeBytes - 1, []byte{0}, true},
		{"a byte among written zeroes", 2*scanBytes + 4096, []byte{1}, false},
	} {
		if _, err := disk.WriteAt(step.data, step.off); err != nil {
			t.Fatal(err)
		}
		got, err := isAllZeroes(t.Context(), server.addr, client.ExportName{Volume: "vol0", ReadOnly: true})
		if err != nil || got != step.want {
			t.Errorf("%s: got %v, %v, want %v", step.name, got, err, step.want)
		}
	}
	if got, err := isAllZeroes(t.Context(), server.addr, client.ExportName{Volume: "other", ReadOnly: true}); got || err == nil {
		t.Errorf("a volume that does not exist: got %v, %v, want an error", got, err)
	}
}
