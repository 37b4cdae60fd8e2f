package apply

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/zeebo/xxh3"
)

// Comes from: the applier (its latest offsets) and the checkpointer. Does: hashes a few image blocks at each
// checkpoint: the first, the last and the most recently written. Goes to: Hard.Image, stored with the
// checkpoint and checked at the next start.
//
// Every byte of an image belongs to the client, so it has no header with its volume or number. Without
// samples, a different disk under the same device name, or an image restored without its journal, would pass
// as the checkpoint, and the redo would mix two states. Recently written blocks are the ones that an old copy
// lacks.
//
// A sample is void once a record above the checkpoint touches its block, because that record may have been
// applied before or after the sampling. The journal keeps all such records. The only other writers are a
// resync, which has no samples until it ends, and a repair, which is followed by a checkpoint.

const (
	// samplesRecent is the number of recently written blocks in a checkpoint's samples, in addition to the
	// first and last block.
	samplesRecent = datadir.SamplesMax - 2
	// sampleBytes is the size of a sampled block. Each sample costs a read from the page cache every checkpointEvery,
	// and about 60 bytes of the saved state.
	sampleBytes = 4096
)

// Sampler takes the samples that identify an image.
type Sampler struct {
	img *image.Image
	log *slog.Logger

	damaged, mostlyUnlike bool // set by Unlike, before any other use

	mu     sync.Mutex
	recent [samplesRecent]int64 // a ring buffer of the offsets last written
	n      int                  // offsets recorded in total
}

// NewSampler returns a Sampler for img.
func NewSampler(img *image.Image, log *slog.Logger) *Sampler { return &Sampler{img: img, log: log} }

// Note remembers the offset of a batch's last change, so that the next checkpoint samples that block.
func (s *Sampler) Note(off int64) {
	s.mu.Lock()
	s.recent[s.n%samplesRecent] = off
	s.n++
	s.mu.Unlock()
}

// Take hashes the image's first block, its last block and the recently written ones. The caller has just fsynced the
// image.
func (s *Sampler) Take() []saved.Sample {
	size := s.img.Size()
	s.mu.Lock()
	offs := slices.Clone(s.recent[:min(s.n, samplesRecent)])
	s.mu.Unlock()
	offs = append(offs, 0, size-1)
	for i := range offs {
		offs[i] = offs[i] / sampleBytes * sampleBytes
	}
	slices.Sort(offs)
	var list []saved.Sample
	buf := make([]byte, sampleBytes)
	for _, off := range slices.Compact(offs) {
		if off >= size {
			continue // the volume has shrunk
		}
		p := buf[:min(sampleBytes, size-off)]
		// Inspect, because a normal read would wait for a damaged block's repair.
		if found, err := s.img.Inspect(p, off, false); err != nil || found.Damage != nil {
			s.log.Debug("block not sampled", "offset", off, "err", err)
			continue
		}
		list = append(list, saved.Sample{Off: off, Len: int64(len(p)), Sum: xxh3.Hash(p)})
	}
	if len(list) > 0 {
		list[0].Stamp = uint64(s.img.SumsStamp())
	}
	return list
}

// SumsStamp returns the version number (stamp) that the image's table of checksums had when the samples were taken, or
// 0. At the next start, that number reveals a table that has lost changes.
func SumsStamp(samples []saved.Sample) sums.Stamp {
	if len(samples) == 0 {
		return 0
	}
	return sums.Stamp(samples[0].Stamp)
}

// Begin seeds the recent offsets from the last run's samples, which remain the best evidence until new writes
// replace them.
func (s *Sampler) Begin(samples []saved.Sample) {
	for _, x := range samples {
		if x.Off != 0 {
			s.Note(x.Off)
		}
	}
}

// Unlike describes how the image differs from the samples of the last checkpoint, or returns "" if it is the same
// image. An unreadable block does not count as a difference, and neither does bit rot.
func (s *Sampler) Unlike(samples []saved.Sample, at record.Seq) string {
	var differing []int64
	equal := 0
	rot := true
	for _, x := range samples {
		if x.Len <= 0 || x.Len > sampleBytes || x.Off < 0 || x.Off > s.img.Size()-x.Len {
			continue
		}
		p := make([]byte, x.Len)
		if err := s.img.ReadUnchecked(p, x.Off); err != nil {
			s.log.Warn("a block of the image could not be compared with its content before the restart, so the check that this is still the same image skips the block", "offset", x.Off, "err", err)
			continue
		}
		if xxh3.Hash(p) == x.Sum {
			equal++
		} else {
			differing, rot = append(differing, x.Off), rot && !record.IsZero(p) && !s.passes(p, x.Off)
		}
	}
	if len(differing) == 0 {
		return ""
	}
	// Treat a few differing blocks as bit rot, because another disk differs in most samples, and an old copy of the
	// image usually has zeroes in some. Mistaking an old copy for rot is safe too, because each of its outdated blocks
	// fails its checksum.
	if rot && len(differing) <= equal && s.allSummed() {
		s.log.Warn("the image was damaged while the server was down: a few of its blocks differ from what they held before", "offset", differing[0])
		s.damaged = true
		return ""
	}
	s.mostlyUnlike = len(differing) > equal
	return fmt.Sprintf("the image %s is not what it was at record number %d: its block at %d has other content; it was replaced, put back from a copy, or written by something else", s.img.Path(), at, differing[0])
}

// headBytes is the start of a disk, which has its partition table or the signature of its content.
const headBytes = 1 << 20

// IsForeign reports whether the image seems to hold somebody else's data: Unlike has found that most samples differ, and
// the image does not begin with zeroes, as a new or wiped disk does.
func (s *Sampler) IsForeign() bool { return s.mostlyUnlike && !IsWiped(s.img) }

// IsWiped reports whether an image begins with zeroes.
func IsWiped(img *image.Image) bool {
	head := make([]byte, min(headBytes, img.Size()))
	return img.ReadUnchecked(head, 0) == nil && record.IsZero(head)
}

// Damaged reports whether Unlike found differing blocks and treated them as bit rot. The image may then really be an
// old copy, with many more outdated blocks.
func (s *Sampler) Damaged() bool { return s.damaged }

// allSummed reports whether every block of the image has a checksum.
func (s *Sampler) allSummed() bool {
	d, err := s.img.Digest(0, s.img.Size())
	return err == nil && d.None == 0
}

// passes reports whether p may be the block at off, as far as the stored checksum shows.
func (s *Sampler) passes(p []byte, off int64) bool {
	stored, err := s.img.Sums(nil, off, 1)
	return err != nil || stored[0].Passes(off/image.BlockBytes, p)
}
