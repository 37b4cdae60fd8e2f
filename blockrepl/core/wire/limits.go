package wire

import "github.com/blockrepl/blockrepl/journal/record"

// Bounds of the format. A sender that exceeds one gets ErrTooLarge and nothing
// is sent; a receiver refuses the frame before it allocates for it.
const (
	// MaxBody bounds a frame's body, in bytes: one record of the largest payload,
	// with its header and the message's fields, must fit.
	MaxBody = record.MaxPayload + 1<<20

	// MaxRecords bounds the records in one Append or Forward, so that their decoded headers take less than 4 MiB. A
	// sender with more records makes a second frame.
	MaxRecords = 8192

	// MaxServers bounds the lists of servers (InSync, Members, Memory). A volume has at most seven; the rest
	// is headroom.
	MaxServers = 16

	// MaxEpochs bounds the epoch list; package replica keeps far less.
	MaxEpochs = 1 << 16

	// MaxHashes bounds the blocks of one HashQuery: 512 KiB of hashes, which is
	// 4 GiB of image at 64 KiB a block.
	MaxHashes = 1 << 16

	// MaxChunks bounds the differing extents of one ExtentData.
	MaxChunks = 1 << 16

	// MaxName bounds a volume's, cluster's or program's name, in bytes.
	MaxName = 255

	// MaxReason bounds human-readable texts, in bytes. The sender truncates longer ones at a rune boundary,
	// so that a long reason is never lost.
	MaxReason = 1024

	// maxHello bounds the variable part of Hello and Verdict, in bytes. It can never change, because these
	// are read before the peer's version is known.
	maxHello = 4096

	// readBuffer is the size of the Reader's buffer, enough for dozens of small frames. If at least directReadMin bytes
	// of a frame's body are still missing, the Reader reads them directly from the link.
	readBuffer    = 64 << 10
	directReadMin = 16 << 10

	// keepHead is the largest buffer for headers and fields, in bytes, that a Writer keeps between batches. A larger
	// one is freed, so that a rare large message does not pin memory for ever.
	keepHead = 64 << 10

	// keepBuffers is how many slice headers a Writer keeps between batches.
	keepBuffers = 4096
)
