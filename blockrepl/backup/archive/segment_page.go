package archive

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a read of a view. Does: downloads, decrypts and checks one page of a log segment. Goes to: restore.View.

// PagedSegment is a segment whose pages a View may read.
type PagedSegment struct {
	LogSegment
	salt atomic.Pointer[[saltBytes]byte] // from the header of an encrypted segment, once that has been read
}

// Payload is the uncompressed payload of a record, which is empty unless the record is a write.
type Payload struct {
	Off  int64  // in the volume, in bytes
	Data []byte // what the record writes at Off
}

// LoadPage downloads and decodes a page. It fetches a damaged page a second time, in case the damage occurred in transit.
func (a *Archive) LoadPage(ctx context.Context, segment *PagedSegment, x SegmentPage) ([]Payload, error) {
	name := a.SegmentName(segment.LogSegment)
	for range 2 {
		b, err := a.Store.GetRange(ctx, name, frameHeader+int64(x.off), int(x.Bytes))
		if err == nil && a.Key != nil {
			err = a.decrypt(ctx, segment, b, int(x.off))
		}
		if err != nil {
			return nil, err
		}
		if sum := sha256.Sum256(b); pageSum(sum[:]) != x.sum {
			segment.salt.Store(nil)
			continue
		}
		list, err := decodePage(b, x)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		return list, nil
	}
	return nil, fmt.Errorf("%s: %w: the checksum of the records from number %d on is wrong", name, objstore.ErrCorrupt, x.First)
}

// decrypt decrypts in place the bytes at off in a log segment's content. It does not authenticate them: the checksum of
// their page does that.
func (a *Archive) decrypt(ctx context.Context, segment *PagedSegment, b []byte, off int) error {
	salt := segment.salt.Load()
	if salt == nil {
		read, err := a.Store.GetRange(ctx, a.SegmentName(segment.LogSegment), frameHeader-saltBytes, saltBytes)
		if err != nil {
			return err
		}
		salt = (*[saltBytes]byte)(read)
		segment.salt.Store(salt)
	}
	// GCM encrypts in counter mode, and counts the blocks of the content from 2 (NIST SP 800-38D, section 7.1).
	counter := binary.BigEndian.AppendUint32(append([]byte(nil), zeroNonce[:]...), uint32(2+off/aes.BlockSize))
	stream := cipher.NewCTR(a.Key.block(salt[:]), counter)
	skipped := make([]byte, off%aes.BlockSize)
	stream.XORKeyStream(skipped, skipped)
	stream.XORKeyStream(b, b)
	return nil
}

func decodePage(b []byte, x SegmentPage) (list []Payload, err error) {
	for plain := int64(0); len(b) > 0; {
		var r *record.Record
		if r, b, err = record.DecodeNext(b); err != nil {
			return nil, err
		}
		w := Payload{Off: r.Offset}
		if r.Kind == record.KindWrite {
			plain += r.Length
		}
		if r.Seq != x.First+record.Seq(len(list)) || plain > int64(x.PlainBytes) {
			return nil, fmt.Errorf("%w: record %d does not match its index", objstore.ErrCorrupt, r.Seq)
		}
		if r.Kind == record.KindWrite {
			if w.Data, err = r.Payload(nil); err != nil {
				return nil, err
			}
		}
		list = append(list, w)
	}
	return list, nil
}
