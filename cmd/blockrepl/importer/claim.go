package importer

import (
	"bytes"
	"encoding/binary"
	"math"
)

// largeSectorBytes is the sector size of a 4Kn (4K native) disk.
const largeSectorBytes = 4096

// countsLargeSectors reports whether a disk has a GPT that counts in sectors of largeSectorBytes.
func countsLargeSectors(head []byte) bool {
	gptAt := func(off int) bool { return bytes.HasPrefix(head[min(off, len(head)):], []byte("EFI PART")) }
	return gptAt(largeSectorBytes) && !gptAt(sectorBytes)
}

// claimedBytes returns how large a disk must be according to the partition table or the file system in head, the disk's
// first bytes. by says which of the two it found. n is 0 if it recognizes neither.
func claimedBytes(head []byte) (n int64, by string) {
	const ext4 = 1024 // the offset of its superblock
	front := make([]byte, 2*largeSectorBytes)
	copy(front, head)
	le := binary.LittleEndian
	be := binary.BigEndian
	product := func(count, unit uint64) int64 { return int64(min(count, math.MaxInt64/max(1, unit)) * unit) }
	switch {
	case bytes.HasPrefix(front[512:], []byte("EFI PART")):
		return product(le.Uint64(front[512+32:])+1, 512), "partition table" // the disk ends with the backup GPT header
	case bytes.HasPrefix(front[4096:], []byte("EFI PART")):
		return product(le.Uint64(front[4096+32:])+1, 4096), "partition table"
	case bytes.HasPrefix(front, []byte("XFSB")):
		return product(be.Uint64(front[8:]), uint64(be.Uint32(front[4:]))), "file system"
	case le.Uint16(front[ext4+56:]) == 0xef53 && le.Uint32(front[ext4+24:]) <= 6:
		blocks := uint64(le.Uint32(front[ext4+4:]))
		if wide := le.Uint32(front[ext4+96:])&0x80 != 0; wide {
			blocks |= uint64(le.Uint32(front[ext4+336:])) << 32
		}
		return product(blocks, 1024<<le.Uint32(front[ext4+24:])), "file system"
	case le.Uint16(front[510:]) != 0xaa55:
		return 0, ""
	}
	const protective = 0xee             // the entry that stands for a GPT; its length may be any large number
	for at := 446; at < 510; at += 16 { // the four entries of an MBR
		entry := front[at:]
		if entry[0]&0x7f != 0 { // an invalid status byte: this is boot code, not a partition table
			return 0, ""
		}
		if used := entry[4] != 0 && entry[4] != protective; used {
			n = max(n, product(uint64(le.Uint32(entry[8:]))+uint64(le.Uint32(entry[12:])), 512))
		}
	}
	return n, "partition table"
}
