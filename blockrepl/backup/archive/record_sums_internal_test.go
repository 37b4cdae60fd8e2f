package archive

import (
	"bytes"
	"runtime"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestUncompressedRecordIsSummedWithoutACopy(t *testing.T) {
	const n = 4 << 20
	data := bytes.Repeat([]byte{1}, n)
	r := &record.Record{
		Header: record.Header{Kind: record.KindWrite, Codec: record.CodecNone, Seq: 1, Length: n, Stored: n},
		Raw:    append(make([]byte, record.HeaderSize), data...),
	}
	want := sumList(nil).with(r.Seq, r.Extent(), data)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	got, err := sumsOfRecords([]*record.Record{r})
	runtime.ReadMemStats(&after)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("the checksums are not those of the payload: %v", err)
	}
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > n/2 {
		t.Errorf("summing %d bytes has allocated %d", n, allocated)
	}
}
