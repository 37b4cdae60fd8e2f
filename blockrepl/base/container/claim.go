package container

import (
	"bytes"
	"encoding/binary"
	"math"
)

// ClaimBytes is how much of a disk's start ClaimedBytes looks at. It ends with the superblock of btrfs.
const ClaimBytes = 68 << 10

// ClaimedBytes returns how large a disk must be according to the partition table or the file system in head, the disk's
// first bytes. by says which of the two it found. n is 0 if it recognizes neither.
func ClaimedBytes(head []byte) (n int64, by string) {
	const ext4, iso, btrfs = 1024, 32 << 10, 64 << 10 // the offsets of their superblocks
	front := make([]byte, ClaimBytes)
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
	case bytes.HasPrefix(front[btrfs+64:], []byte("_BHRfS_M")):
		return product(le.Uint64(front[btrfs+209:]), 1), "file system" // this device's part of it
	case bytes.HasPrefix(front[512:], []byte("LABELONE")):
		return product(le.Uint64(front[512+64:]), 1), "LVM label"
	case bytes.HasPrefix(front[3:], []byte("NTFS    ")):
		return product(le.Uint64(front[40:]), uint64(le.Uint16(front[11:]))), "file system"
	case bytes.HasPrefix(front[54:], []byte("FAT1")), bytes.HasPrefix(front[82:], []byte("FAT32")):
		return product(max(uint64(le.Uint16(front[19:])), uint64(le.Uint32(front[32:]))), uint64(le.Uint16(front[11:]))), "file system"
	case bytes.HasPrefix(front[iso:], []byte("\x01CD001")) && le.Uint16(front[510:]) != 0xaa55:
		return product(uint64(le.Uint32(front[iso+80:])), uint64(le.Uint16(front[iso+128:]))), "file system"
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
