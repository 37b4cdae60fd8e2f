package restorer

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/staging"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestBatchKeepsItsBytes(t *testing.T) {
	const golden = "0002000000000000" + "0200000000000000" + "02000000" + "00" + "6869" + // a write
		"0010000000000000" + "0020000000000000" + "00000000" + "00" + // a trim
		"6e" + "01000000000000000000000000000000" + "02000000000000000000000000000000" + "0700000000000000" + "0100" + "01"
	want := &staging.Batch{Key: record.VolumeID{1}, Volume: record.VolumeID{2}, Number: 7, Note: "n", Last: true, Changes: []image.Change{
		{Kind: record.KindWrite, Off: 512, Len: 2, Data: []byte("hi")}, {Kind: record.KindTrim, Off: 4096, Len: 8192}}}
	b := endBatch(appendChange(appendChange(nil, want.Changes[0], 0), want.Changes[1], time.Second), want)
	if got, err := decodeBatch(b); hex.EncodeToString(b) != golden || err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%x decodes as %v, %v", b, got, err)
	}
	for i := range b { // none may panic
		damaged := bytes.Clone(b)
		damaged[i] ^= 0xff
		_, _ = decodeBatch(damaged)
		_, _ = decodeBatch(b[i:])
	}
}

func TestCodecOfABatchFollowsTheLink(t *testing.T) {
	c := image.Change{Kind: record.KindWrite, Len: 64 << 10, Data: bytes.Repeat([]byte("rows"), 16<<10)}
	for wait, want := range map[time.Duration]record.Codec{0: record.CodecNone, time.Millisecond: record.CodecS2, 20 * time.Millisecond: record.CodecZstd} {
		if got := record.Codec(appendChange(nil, c, wait)[changeHeader-1]); got != want {
			t.Errorf("a wait of %v gives %v, want %v", wait, got, want)
		}
	}
}

// The draft lags behind the replay, so it may hold the bytes of a write that an earlier one is about to replace.
func TestFeedSkipsOnlyWritesThatNoOtherPrecedes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		self, disk, sent := record.MustServerID("a"), make([]byte, compareMin), 0
		f := &feed{ctx: t.Context(), self: self, servers: []record.ServerID{self}, enough: func([]record.ServerID) bool { return true }}
		f.linkWait = func() time.Duration { return 0 }
		f.detour = func([]record.ServerID, uint64, []byte) []record.ServerID { return nil }
		f.send = func(_ context.Context, _ record.ServerID, encoded []byte) error {
			b, err := decodeBatch(encoded)
			time.Sleep(time.Duration(b.Number+1) * time.Millisecond)
			mu.Lock()
			defer mu.Unlock()
			for _, c := range b.Changes {
				sent += copy(disk[c.Off:], c.Data)
			}
			return err
		}
		f.holds = func(p []byte, _ int64) bool {
			mu.Lock()
			defer mu.Unlock()
			return bytes.Equal(p, disk)
		}
		for _, step := range "1f.121f.2f1f." { // a digit is written, f sends a batch, and a dot waits for all
			switch step {
			case 'f':
				_ = f.flush("", false)
			case '.':
				if _, err := f.wait(); err != nil || disk[0] != '1' {
					t.Fatalf("the draft has %c: %v", disk[0], err)
				}
			default:
				_ = f.put(image.Change{Kind: record.KindWrite, Len: compareMin, Data: bytes.Repeat([]byte{byte(step)}, compareMin)})
			}
		}
		if sent != 5*compareMin {
			t.Errorf("%d of 6 writes were sent, want all but the second", sent/compareMin)
		}
	})
}

func TestRestoreResumesAtTheStagingImageThatLagsMost(t *testing.T) {
	var servers []record.ServerID
	found := map[record.ServerID]staging.Progress{}
	for i, note := range []string{`{"at":"-1h","seq":9,"mark":"xxx"}`, `{"at":"-1h","seq":8,"mark":"xx"}`, `{"at":"-1h","seq":9,"mark":"xxxx"}`,
		`{"at":"-1h","seq":10,"mark":"x"}`, `{"at":"monday","seq":9,"mark":"x"}`, `{"at":"-1h","seq":9,"mark":""}`, ""} {
		servers = append(servers, record.ServerID{byte('a' + i)})
		found[servers[i]] = staging.Progress{Note: note}
	}
	kept, mark := resumption(&populate.Job{At: "-1h", Seq: 9}, servers, found, func(mark string) int { return len(mark) })
	if !slices.Equal(kept, servers[:3]) || mark != "xx" {
		t.Errorf("servers %v continue at %q", kept, mark)
	}
}
