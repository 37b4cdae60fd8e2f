package importer

import "bytes"

// largeSectorBytes is the sector size of a 4Kn (4K native) disk.
const largeSectorBytes = 4096

// countsLargeSectors reports whether a disk has a GPT that counts in sectors of largeSectorBytes.
func countsLargeSectors(head []byte) bool {
	gptAt := func(off int) bool { return bytes.HasPrefix(head[min(off, len(head)):], []byte("EFI PART")) }
	return gptAt(largeSectorBytes) && !gptAt(sectorBytes)
}
