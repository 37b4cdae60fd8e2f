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

	// ReuseMin is the smallest stored payload, in bytes, whose buffer Retire frees.
	ReuseMin = 128 << 10

	// poolSizeMax is the largest payload whose buffer is pooled, in bytes; larger ones go to the garbage
	// collector, which also empties the pools. They are rare, so pooling them would hold much memory for little
	// gain.
	poolSizeMax = 4 << 20

	// sampleSize is how many bytes of a payload are sampled to decide whether to compress it. samples is the number of
	// pieces into which the sample is split; they are spread over the payload. Shorter payloads are compressed without
	// sampling.
	sampleSize = 4 << 10
	samples    = 4

	// zstdLeast is the shortest payload that gets zstd, in bytes. For shorter ones it costs more than it saves.
	zstdLeast = 16 << 10
	// zstdWindow is how far back zstd looks for a match, in bytes. An encoder takes about three times that much memory.
	zstdWindow = 1 << 20
	// s2Nanos and zstdNanos are about how many nanoseconds each codec needs for a byte. CodecFor counts at least
	// waitBytesLeast, so that a momentary wait makes no small payload worth compressing.
	s2Nanos        = 1.5
	zstdNanos      = 4
	waitBytesLeast = 128 << 10

	// minSaving means that compression must save at least 1/minSaving of the payload. Less is not
	// worth the decompression at each server.
	minSaving saving = 8

	// reflinkSaving replaces minSaving for a payload that would be reflinked into the image. Compressed to a
	// fraction r, it costs 1+r on each disk and r on the network; uncompressed, 1 on both. Measured with three
	// servers: at r = 1/2 a reflink was no faster, and took 1.7 times the CPU.
	reflinkSaving saving = 4
)
