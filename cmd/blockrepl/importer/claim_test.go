package importer

import (
	"bytes"
	"strings"
	"testing"
)

func TestPipeThatIsShorterThanItsContentClaimsIsNotWhole(t *testing.T) {
	const size = 2 << 20
	for name, fields := range map[string]map[int]string{
		"GPT":  {510: "\x55\xaa", 512: "EFI PART", 544: "\xff\x0f"},
		"MBR":  {510: "\x55\xaa", 446 + 4: "\x83", 446 + 8: "\x00\x08", 446 + 12: "\x00\x08"},
		"XFS":  {0: "XFSB\x00\x00\x10\x00", 14: "\x02\x00"},
		"ext4": {1024 + 4: "\x00\x02", 1024 + 24: "\x02", 1024 + 56: "\x53\xef"},
	} {
		disk := make([]byte, size)
		for off, text := range fields {
			copy(disk[off:], text)
		}
		checkCopy(t, From{Name: "-", Stdin: bytes.NewReader(disk)}, disk)
		r, err := receive(t.Context(), From{Name: "-", Stdin: bytes.NewReader(disk[:size-512])}, 0, func() {})
		if err == nil || !strings.Contains(err.Error(), "needs 2097152") || r.front {
			t.Errorf("%s, cut short: got %v", name, err)
		}
		if _, err := receive(t.Context(), From{Name: "-", Stdin: bytes.NewReader(disk[:size-512])}, size-512, func() {}); err != nil {
			t.Errorf("%s, with its size given: %v", name, err)
		}
	}
}
