package pointintime

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a server that makes a clone without having its source, and has similar bytes from an earlier clone. Does:
// compares them with the snapshot by hashes. Goes to: store/staging, which fetches only the blocks that differ.
//
// The hash is SHA-256, because the client of the earlier clone chooses those bytes, and must not get them into another volume.

// HashesRoute returns the hashes of the blocks of a range, one after the other.
var HashesRoute = relay.Route[Range, relay.Bytes]{Path: "GET /v1/volumes/{name}/past-hashes"}

// ServeHashes returns to a peer the SHA-256 of each block of a range, as it was after record r.Seq.
func (t *Service) ServeHashes(ctx context.Context, r Range) (relay.Bytes, error) {
	p, err := t.readRange(ctx, r)
	if err != nil {
		return nil, err
	}
	return hashesOf(p), nil
}

func hashesOf(p []byte) (hashes []byte) {
	for block := range slices.Chunk(p, image.BlockBytes) {
		hash := sha256.Sum256(block)
		hashes = append(hashes, hash[:]...)
	}
	return hashes
}

// Differing returns the blocks in which p differs from the old content at off, in ascending order. p has at most 4 MiB.
func (l *Reader) Differing(ctx context.Context, p []byte, off int64) (blocks []record.Extent, err error) {
	theirs, err := askRange(ctx, l, l.from, HashesRoute, off, int64(len(p)))
	if err != nil {
		return nil, err
	}
	ours := hashesOf(p)
	if len(theirs) != len(ours) {
		return nil, fmt.Errorf("server %v returned %d bytes of hashes of %s instead of %d", l.from, len(theirs), l.volumeName(), len(ours))
	}
	for x, same := range blockrun.Equal(ours, theirs, 0, sha256.Size) {
		if lo, hi := x.Lo/sha256.Size*image.BlockBytes, x.Hi/sha256.Size*image.BlockBytes; !same {
			blocks = append(blocks, record.Extent{Lo: off + lo, Hi: off + min(hi, int64(len(p)))})
		}
	}
	return blocks, nil
}
