package wire

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

// inPieces returns the bytes of m in pieces of that size, with a heartbeat before each.
func inPieces(t *testing.T, m Message, size int) (b []byte, beats int) {
	t.Helper()
	var whole, w Writer
	if err := whole.Add(7, m); err != nil {
		t.Fatal(err)
	}
	for rest := whole.Pieces(); rest.Left() > 0; beats++ {
		if err := w.Add(0, &Beat{Every: int64(beats)}); err != nil {
			t.Fatal(err)
		}
		w.AddPiece(&rest, size)
	}
	b = w.AppendTo(nil)
	if len(b) != w.Len() {
		t.Fatalf("Len is %d, and there are %d bytes", w.Len(), len(b))
	}
	return b, beats
}

func TestFramesPassBetweenThePiecesOfAnother(t *testing.T) {
	for name, m := range map[string]Message{
		"one large record": &Append{Commit: 3, Records: []*record.Record{sealed(1 << 20)}},
		"small records":    counted().message(TypeAppend),
		"no records":       counted().message(TypeExtentData),
	} {
		want := stream2(t, 7, m)
		for _, size := range []int{HeaderSize, HeaderSize + 1, 1000, 32 << 10, 2 << 20} {
			b, beats := inPieces(t, m, size)
			r := NewReader(bytes.NewReader(b))
			for i := range beats {
				if f, err := r.Next(); err != nil || !reflect.DeepEqual(f.Message, &Beat{Every: int64(i)}) {
					t.Fatalf("%s in pieces of %d: frame %d is %+v, %v", name, size, i, f, err)
				}
			}
			if f, err := r.Next(); err != nil || !bytes.Equal(stream2(t, f.Tag, f.Message), want) {
				t.Fatalf("%s in pieces of %d arrives changed: %v", name, size, err)
			}
			if _, err := r.Next(); err != io.EOF {
				t.Errorf("%s in pieces of %d: %v after the last frame", name, size, err)
			}
		}
	}
}

func TestAFlippedBitInAnyPieceIsFound(t *testing.T) {
	b, _ := inPieces(t, counted().message(TypeAppend), 50)
	for i := range b {
		b[i] ^= 1
		r := NewReader(bytes.NewReader(b))
		f, err := r.Next()
		for err == nil && f.Tag == 0 {
			f, err = r.Next()
		}
		if !errors.Is(err, ErrCorrupt) {
			t.Fatalf("byte %d: got %+v, %v", i, f, err)
		}
		b[i] ^= 1
	}
}

func TestPiecesThatFitNoFrameAreRefused(t *testing.T) {
	piece := func(body []byte) []byte {
		b := make([]byte, HeaderSize)
		(&header{typ: typePiece, length: len(body)}).put(b)
		return append(b, body...)
	}
	beat := stream(t, &Beat{Every: 1})
	for name, b := range map[string][]byte{
		"shorter than a header": append(piece(beat[:HeaderSize-1]), piece(beat[HeaderSize-1:])...),
		"longer than its frame": piece(append(beat, 0)),
		"a piece in a piece":    piece(piece(beat)),
	} {
		if f, err := NewReader(bytes.NewReader(b)).Next(); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: got %+v, %v", name, f, err)
		}
	}
}
