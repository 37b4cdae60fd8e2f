package archive

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: every read and write of an object. Does: adds or removes the header, encryption and checksum.
// Goes to: the store.

// ErrKey means that the key is missing or wrong.
var ErrKey = fault.Kind{Cause: client.CauseWrongKey, Status: http.StatusBadRequest, Code: client.CodeBadRequest}.New("this is not the archive's key")

// kind is an object's type. Zero is invalid.
type kind uint8

const (
	kindManifest      kind = 1
	kindRecords       kind = 2
	kindBase          kind = 3
	kindChunk         kind = 4
	kindLock          kind = 5
	kindFinishedRange kind = 6

	kindDescription kind = 7
	kindHeartbeat   kind = 8
	kindNewVolumes  kind = 9

	kindIndex    kind = 12
	kindFragment kind = 21
	kindRetired  kind = 22
)

const (
	frameMagic   = uint32('B') | uint32('R')<<8 | uint32('A')<<16 | frameVersion<<24
	frameVersion = 1
	// layeredFrame is the format version of a base with layers.
	layeredFrame = 2
	// renamedFrame is that of a base with a Renamed layer, whose objects release 0.6.0 would take for damaged ones.
	renamedFrame = 3
	frameHeader  = 48 // bytes before the content
	saltBytes    = 32
	cipherNone   = 0
	cipherGCM    = 1
)

// Key is the user's 32-byte key. A nil Key disables encryption.
type Key []byte

// KeyBytes is the length of a Key.
const KeyBytes = 32

// Sum returns the checksum by which a chunk is named. With a key it is an HMAC, so that the store cannot recognize
// known content.
func (k Key) Sum(chunk []byte) Sum {
	if k == nil {
		return sha256.Sum256(chunk)
	}
	m := hmac.New(sha256.New, k.derive(nil, "blockrepl archive chunk name"))
	m.Write(chunk)
	return Sum(m.Sum(nil))
}

// IsNamed reports whether name is one of the names of a chunk.
func (k Key) IsNamed(chunk []byte, name Sum) bool {
	sum := k.Sum(chunk)
	return bytes.Equal(sum[:counterAt], name[:counterAt])
}

func (k Key) derive(salt []byte, use string) []byte {
	key, err := hkdf.Key(sha256.New, k, salt, use, KeyBytes)
	if err != nil {
		panic(fmt.Sprintf("archive: bug: derive a key: %v", err)) // only the length can be wrong
	}
	return key
}

// block returns the block cipher for the object with this salt.
func (k Key) block(salt []byte) cipher.Block {
	block, err := aes.NewCipher(k.derive(salt, "blockrepl archive object"))
	if err != nil {
		panic(fmt.Sprintf("archive: bug: %v", err)) // only the key's length can be wrong
	}
	return block
}

// aead returns the cipher for the object with this salt.
func (k Key) aead(salt []byte) cipher.AEAD {
	gcm, err := cipher.NewGCM(k.block(salt))
	if err != nil {
		panic(fmt.Sprintf("archive: bug: %v", err))
	}
	return gcm
}

// zeroNonce is safe because each derived key encrypts only one object.
var zeroNonce [12]byte

// seal encodes an object. length is the size of content before compression with codec.
func (k Key) seal(is kind, name string, codec record.Codec, content []byte, length int) []byte {
	return k.sealAs(frameVersion, is, name, codec, content, length)
}

// sealAs is seal for any version of the format.
func (k Key) sealAs(version byte, is kind, name string, codec record.Codec, content []byte, length int) []byte {
	return k.sealInto(newFrame(len(content)), version, is, name, codec, content, length)
}

// newFrame returns a blank header, with the capacity for the rest of an object that has n bytes of content.
func newFrame(n int) []byte {
	const tagBytes = 16 // of GCM
	b := record.Uncleared(frameHeader + n + tagBytes + sha256.Size)[:frameHeader]
	clear(b)
	return b
}

// sealInto is sealAs with a buffer b from newFrame. content may lie in that buffer, right after the header. It is then
// encrypted in place.
func (k Key) sealInto(b []byte, version byte, is kind, name string, codec record.Codec, content []byte, length int) []byte {
	binary.LittleEndian.PutUint32(b, frameMagic)
	b[3] = version
	b[4] = byte(is)
	b[5] = byte(codec)
	binary.LittleEndian.PutUint64(b[8:], uint64(length))
	if k == nil {
		b = append(b, content...)
	} else {
		b[6] = cipherGCM
		salt := b[frameHeader-saltBytes : frameHeader]
		rand.Read(salt) // never fails
		b = k.aead(salt).Seal(b, zeroNonce[:], content, append(bytes.Clone(b), name...))
	}
	sum := sha256.Sum256(b)
	return append(b, sum[:]...)
}

// read returns an object's content, of at most lengthMax bytes. It fetches a damaged object a second time, in
// case the damage occurred in transit.
func (a *Archive) read(ctx context.Context, is kind, name string, lengthMax int) (content []byte, err error) {
	for range 2 {
		var b []byte
		if b, err = a.Store.Get(ctx, name, lengthMax+1024); err != nil {
			return nil, err
		}
		err = a.Decoding.Do(ctx, int64(len(b)), func() (err error) {
			content, err = a.Key.open(is, name, b, lengthMax)
			return err
		})
		if !errors.Is(err, objstore.ErrCorrupt) {
			return content, err
		}
	}
	return nil, err
}

// open verifies and decodes an object whose content has at most lengthMax bytes.
func (k Key) open(is kind, name string, b []byte, lengthMax int) ([]byte, error) {
	return k.unseal(is, name, b, lengthMax, true)
}

// unseal is like open, but verifies the object's checksum only if check is set. Otherwise the caller must verify the
// content.
func (k Key) unseal(is kind, name string, b []byte, lengthMax int, check bool) ([]byte, error) {
	if len(b) < frameHeader+sha256.Size {
		return nil, fmt.Errorf("%s: %w: it has %d bytes", name, objstore.ErrCorrupt, len(b))
	}
	header := b[:frameHeader]
	end := len(b) - sha256.Size
	magic := binary.LittleEndian.Uint32(header)
	if is == kindBase && (header[3] == layeredFrame || header[3] == renamedFrame) {
		magic = magic&0xffffff | frameVersion<<24
	}
	if magic&0xffffff == frameMagic&0xffffff && magic != frameMagic {
		return nil, fmt.Errorf("%s has format version %d, this program knows %d: %w", name, magic>>24, frameVersion, ErrVersion)
	}
	if magic != frameMagic || check && sha256.Sum256(b[:end]) != [sha256.Size]byte(b[end:]) {
		return nil, fmt.Errorf("%s: %w: its checksum is wrong", name, objstore.ErrCorrupt)
	}
	length := binary.LittleEndian.Uint64(header[8:])
	if kind(header[4]) != is || header[7] != 0 || length > uint64(lengthMax) {
		return nil, fmt.Errorf("%s: %w: it holds something else", name, objstore.ErrCorrupt)
	}
	content := b[frameHeader:end]
	switch {
	case header[6] == cipherNone && k == nil:
	case header[6] == cipherNone: // refuse a plain object when a key is set, or anyone with write access could forge objects
		return nil, fmt.Errorf("%s: %w: it is not encrypted", name, ErrKey)
	case header[6] != cipherGCM:
		return nil, fmt.Errorf("%s: %w: cipher %d", name, objstore.ErrCorrupt, header[6])
	case k == nil:
		return nil, fmt.Errorf("%s: %w: it is encrypted, and no key is given", name, ErrKey)
	default:
		var err error
		if content, err = k.aead(header[frameHeader-saltBytes:]).Open(nil, zeroNonce[:], content, append(bytes.Clone(header), name...)); err != nil {
			return nil, fmt.Errorf("%s: %w", name, ErrKey)
		}
	}
	if codec := record.Codec(header[5]); codec != record.CodecNone {
		plain, err := record.Unpack(nil, codec, content, int(length))
		if err != nil {
			return nil, fmt.Errorf("%s: %w: %w", name, objstore.ErrCorrupt, err)
		}
		return plain, nil
	}
	if uint64(len(content)) != length {
		return nil, fmt.Errorf("%s: %w: %d bytes instead of %d", name, objstore.ErrCorrupt, len(content), length)
	}
	return content, nil
}
