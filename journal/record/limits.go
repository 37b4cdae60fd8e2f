package record

// Limits of the format and of this package's memory. Decode rejects larger values before it allocates;
// passing them to a New function is a bug.
const (
	// MaxSize bounds a volume, and with it every offset + length, in bytes:
	// 1 EiB, so that sums of two never overflow.
	MaxSize = 1 << 60

	// MaxState bounds the payload of records that carry no client's data
	// (members, epoch, mark), in bytes.
	MaxState = 1 << 20

	// poolSizeMax is the largest payload whose buffer is pooled, in bytes;
	// larger ones go to the garbage collector, which also empties the pools.
	// Larger than that is rare, and would keep much memory for little.
	poolSizeMax = 4 << 20

	// sampleSize is how much of a payload is looked at before the whole is
	// compressed, in bytes, taken in samples pieces spread over it. Shorter
	// payloads are compressed without a look.
	sampleSize = 4 << 10
	samples    = 4

	// minSaving is the least saving for which compression is kept: 1/minSaving of the payload. Less is not
	// worth the decompression at each server.
	minSaving saving = 8

	// clonedSaving replaces minSaving for a payload that would be cloned into the image. Compressed to a
	// fraction r, it costs 1+r on each disk and r on the network; uncompressed, 1 on both. Measured with
	// three servers: at r = 1/2 cloning was no faster, and took 1.7 times the CPU.
	clonedSaving saving = 4
)
