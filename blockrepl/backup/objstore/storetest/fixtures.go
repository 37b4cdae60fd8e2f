package storetest

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"os"
	"slices"
	"strings"
	"testing"
)

// LoadFixture reads a file with one object a line: its name, and its content in hexadecimal.
func LoadFixture(t *testing.T, file string) *MemoryStore {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	m := NewMemoryStore()
	for line := range strings.Lines(string(text)) {
		name, object, _ := strings.Cut(strings.TrimSpace(line), " ")
		if m.Objects[name], err = hex.DecodeString(object); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

// The kinds of objects that tests forge, as package archive documents them.
const (
	ChunkKind = 4
	PinKind   = 5
)

// Forged returns an object of an archive that is neither compressed nor encrypted.
func Forged(kind byte, content []byte) []byte {
	header := binary.LittleEndian.AppendUint64([]byte{'B', 'R', 'A', 1, kind, 0, 0, 0}, uint64(len(content)))
	b := slices.Concat(header, make([]byte, 32), content)
	sum := sha256.Sum256(b)
	return append(b, sum[:]...)
}

// ContentOf returns the content of an object that is neither compressed nor encrypted.
func ContentOf(object []byte) []byte { return object[48 : len(object)-sha256.Size] }
