package archive

import (
	"bytes"
	"runtime"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestSegmentIsSealedInOneBuffer(t *testing.T) {
	var recs []*record.Record
	var want []byte
	for i := range 8 {
		raw := bytes.Repeat([]byte{byte(i + 1)}, 1<<20)
		recs = append(recs, &record.Record{Header: record.Header{Seq: record.Seq(i + 1)}, Raw: raw})
		want = append(want, raw...)
	}
	for name, key := range map[string]Key{"plain": nil, "encrypted": bytes.Repeat([]byte{1}, KeyBytes)} {
		a := &Archive{Key: key}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		segment, object, err := a.sealRecords(record.Pos{}, recs)
		runtime.ReadMemStats(&after)
		if err != nil {
			t.Fatal(err)
		}
		if got := after.TotalAlloc - before.TotalAlloc; got > uint64(len(want))*3/2 {
			t.Errorf("%s: sealing %d bytes has allocated %d", name, len(want), got)
		}
		if got, err := key.open(kindRecords, a.SegmentName(segment), object, segmentBytes); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: the object does not hold the records: %v", name, err)
		}
	}
}
