package importer

import (
	"bytes"
	"strings"
	"testing"
)

func TestPipeThatIsShorterThanItsContentClaimsIsNotWhole(t *testing.T) {
	const size = 2 << 20
	for name, fields := range map[string]map[int]string{
		"GPT":   {510: "\x55\xaa", 512: "EFI PART", 544: "\xff\x0f"},
		"MBR":   {510: "\x55\xaa", 446 + 4: "\x83", 446 + 8: "\x00\x08", 446 + 12: "\x00\x08"},
		"XFS":   {0: "XFSB\x00\x00\x10\x00", 14: "\x02\x00"},
		"ext4":  {1024 + 4: "\x00\x02", 1024 + 24: "\x02", 1024 + 56: "\x53\xef"},
		"btrfs": {65536 + 64: "_BHRfS_M", 65536 + 211: "\x20"},
		"LVM":   {512: "LABELONE", 512 + 66: "\x20"},
		"NTFS":  {3: "NTFS    ", 12: "\x02", 41: "\x10", 510: "\x55\xaa"},
		"FAT":   {82: "FAT32", 12: "\x02", 33: "\x10", 510: "\x55\xaa"},
		"ISO":   {32768: "\x01CD001", 32768 + 81: "\x04", 32768 + 129: "\x08"},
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
		if _, err := receive(t.Context(), From{Name: "-", Stdin: bytes.NewReader(disk[:size-512])}, size-512, func() {}); err == nil {
			t.Errorf("%s, cut short, with the size of what is left: got %v", name, err)
		}
	}
}
