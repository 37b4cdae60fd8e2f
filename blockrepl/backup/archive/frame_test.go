package archive

import (
	"bytes"
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

func TestObjectsAreReadIntactOrRefused(t *testing.T) {
	key, other := Key(bytes.Repeat([]byte{1}, KeyBytes)), Key(bytes.Repeat([]byte{2}, KeyBytes))
	content := []byte("what the volume held")
	for _, k := range []Key{nil, key} {
		b := k.seal(kindChunk, "a", 0, content, len(content))
		if got, err := k.open(kindChunk, "a", b, 100); err != nil || !bytes.Equal(got, content) {
			t.Errorf("read: %q %v", got, err)
		}
		if bytes.Contains(b, content) != (k == nil) {
			t.Errorf("key %v: the object holds the content as it is, or does not", k)
		}
		for i := range b {
			bad := bytes.Clone(b)
			bad[i] ^= 1
			if _, err := k.open(kindChunk, "a", bad, 100); err == nil {
				t.Fatalf("key %v: byte %d was changed, and nobody noticed", k, i)
			}
		}
		for n := range b {
			if _, err := k.open(kindChunk, "a", b[:n], 100); err == nil {
				t.Fatalf("%d of %d bytes were read as an object", n, len(b))
			}
		}
		if _, err := k.open(kindManifest, "a", b, 100); !errors.Is(err, objstore.ErrCorrupt) {
			t.Errorf("a chunk was read as a head: %v", err)
		}
		if _, err := k.open(kindChunk, "a", b, 10); !errors.Is(err, objstore.ErrCorrupt) {
			t.Errorf("an object above the bound was read: %v", err)
		}
		if _, err := other.open(kindChunk, "a", b, 100); !errors.Is(err, ErrKey) {
			t.Errorf("read with another key: %v", err)
		}
	}
	b := key.seal(kindChunk, "a", 0, content, len(content))
	if _, err := key.open(kindChunk, "b", b, 100); !errors.Is(err, ErrKey) {
		t.Errorf("an encrypted object was taken for another one: %v", err)
	}
	if _, err := Key(nil).open(kindChunk, "a", b, 100); !errors.Is(err, ErrKey) {
		t.Errorf("read without the key: %v", err)
	}
	if c := key.seal(kindChunk, "a", 0, content, len(content)); bytes.Equal(b[frameHeader:], c[frameHeader:]) {
		t.Error("the same content was encrypted alike twice")
	}
}
