package objstore_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// atCephModel runs a test in virtual time, which the real Ceph does not have.
func atCephModel(t *testing.T, name string, test func(theft, *cephModel)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			ceph := &cephModel{objects: map[string][]cephVersion{}}
			s := objstore.BucketAt(t, ceph.serve)
			s.Product().Ceph().Store(true)
			test(theft{t, s.WithRetention(objstore.Retention{For: time.Hour, Mode: objstore.Compliance}).(*objstore.Bucket), s}, ceph)
		})
	})
}

func (t theft) redateAll(name string) {
	for _, v := range t.versions(name) {
		t.redate(name, v)
	}
}

// Bug: --as-of silently left out a redated version without a receipt if its writer's clock was ahead.
func TestAsOfAllowsForAFastClockAtCeph(t *testing.T) {
	const ahead = 5 * time.Minute
	backup := storetest.NewMemoryStore()
	a := &archive.Archive{Store: backup, Volume: modeltest.VolumeID}
	modeltest.Small(t, a)
	modeltest.Describe(t, a, modeltest.Described())
	for name, content := range backup.Objects {
		if !objstore.GetsReceipt(name) {
			continue
		}
		for how, want := range map[string]error{"no receipt": objstore.ErrDoubtful, "renewed receipt": objstore.ErrDoubtful, "redated receipt": objstore.ErrDoubtful,
			"later upload": objstore.ErrMissing, "later first upload": objstore.ErrMissing, "much later": objstore.ErrMissing} {
			atCephModel(t, how+" of "+name, func(t theft, ceph *cephModel) {
				var fields struct{ Written time.Time }
				_ = json.Unmarshal(storetest.ContentOf(content), &fields) // segments and bases have their time in their name
				written := fields.Written
				switch path.Base(path.Dir(name)) {
				case objstore.SegmentsDir:
					segment, _ := archive.ParseSegment(path.Base(name))
					written = time.Unix(0, segment.Time)
				case objstore.BasesDir:
					base, _ := archive.ParseBase(path.Base(name))
					written = time.Unix(0, base.Time)
				}
				stored, extended := written.Add(-ahead), written.Add(time.Hour)
				at := stored.Add(time.Second)
				version := cephVersion{content, http.Header{}, extended}
				receipt := []cephVersion{{content: []byte(objstore.TagAtCeph(content)), time: extended}}
				switch how {
				case "no receipt":
					receipt = nil
				case "much later":
					at, receipt = written.Add(-objstore.SignatureSkewMax-time.Second), nil
				case "later upload", "later first upload":
					at, receipt[0].time = stored.Add(-time.Second), stored
				}
				if how == "redated receipt" || how == "later upload" {
					version.header.Set(objstore.SentHeader, written.Format(time.RFC3339Nano))
				}
				ceph.objects[name] = []cephVersion{version, {time: extended.Add(time.Hour)}}
				ceph.objects[objstore.Join(objstore.ReceiptsDir, name)] = receipt
				t.want(name, at, nil, want)
				t.thief.SetDoubtful(objstore.IgnoreDoubtful)
				t.want(name, at, nil, objstore.ErrMissing)
			})
		}
	}
	atCephModel(t, "junk just after the time", func(t theft, _ *cephModel) {
		at := t.moment()
		segment := archive.LogSegment{Time: time.Now().UnixNano()}
		segment.To.Seq = 1
		t.rob(a.SegmentName(segment))
		t.want(a.SegmentName(segment), at, nil, objstore.ErrMissing)
	})
}

// Bug: with a late or a stray receipt, a thief could make --as-of read a manifest that had been replaced by then.
func TestReceiptBringsNoOlderManifestBack(t *testing.T) {
	head := (&archive.Archive{Volume: modeltest.VolumeID}).ManifestName()
	for _, late := range []time.Duration{0, 2 * archive.OverlapMax, 2 * objstore.SignatureSkewMax} {
		for moves := range 1 << 5 {
			redatesOld, redatesGood, redatesReceipt, replays, oldIsGone := moves&1 != 0, moves&2 != 0, moves&4 != 0, moves&8 != 0, moves&16 != 0
			atCephModel(t, fmt.Sprintf("renewal %v late, moves %05b", late, moves), func(t theft, ceph *cephModel) {
				old := t.putManifest(t.server, time.Now())
				good := t.putManifest(t.server, t.moment())
				time.Sleep(late) // virtual time
				t.must(t.server.PutReceipt(t.Context(), head, objstore.TagAtCeph(old)))
				at := t.moment()
				if redatesOld {
					ceph.objects[head][0].time = time.Now()
				}
				if redatesGood {
					ceph.objects[head][1].time = time.Now()
				}
				for i, v := range ceph.objects[objstore.Join(objstore.ReceiptsDir, head)] {
					if redatesReceipt && string(v.content) == objstore.TagAtCeph(good) {
						ceph.objects[objstore.Join(objstore.ReceiptsDir, head)][i].time = time.Now()
					}
				}
				if oldIsGone { // its lock has ended, or its upload had failed
					ceph.objects[head] = ceph.objects[head][1:]
				}
				if replays {
					t.must(t.thief.Put(t.Context(), head, old, false))
				}
				t.rob(head)
				past, err := archive.AsOf(t.thief, nil, at)
				t.must(err)
				if got, _ := past.Get(t.Context(), head, 1<<20); !bytes.Equal(got, good) {
					t.want(head, at, nil, objstore.ErrDoubtful)
				}
				if !redatesGood || !redatesReceipt { // otherwise nothing dates the good version
					t.thief.SetDoubtful(objstore.IgnoreDoubtful)
					t.want(head, at, good, nil)
				}
			})
		}
	}
}

// Bug: --as-of refused a version that had replaced another server's version, which was written a moment later.
func TestAsOfTellsARaceOfServersFromAReplay(t *testing.T) {
	a := &archive.Archive{Volume: modeltest.VolumeID}
	head := a.ManifestName()
	for how, c := range map[string]struct {
		receipt  time.Duration // from the writing of the second version to the receipt of the first
		original bool          // the first version was also stored before the second
		want     error
	}{
		"race":                         {time.Second, false, nil},
		"replay with an early receipt": {-time.Second, false, objstore.ErrDoubtful},
		"replay with a late receipt":   {2 * archive.OverlapMax, true, objstore.ErrDoubtful},
	} {
		atCephModel(t, how, func(t theft, ceph *cephModel) {
			now := time.Now()
			first, err := a.SealManifest(&archive.Manifest{Server: "a", Written: now.Add(-2 * time.Second)})
			t.must(err)
			second, err := a.SealManifest(&archive.Manifest{Server: "b", Written: now})
			t.must(err)
			if c.original {
				ceph.objects[head] = []cephVersion{{first, http.Header{}, now.Add(-time.Second)}}
			}
			ceph.objects[head] = append(ceph.objects[head], cephVersion{second, http.Header{}, now},
				cephVersion{first, http.Header{}, now.Add(2 * time.Hour)}, cephVersion{time: now.Add(3 * time.Hour)})
			ceph.objects[objstore.Join(objstore.ReceiptsDir, head)] = []cephVersion{{content: []byte(objstore.TagAtCeph(first)), time: now.Add(c.receipt)}}
			if c.want != nil {
				first = nil
			}
			t.want(head, now.Add(time.Hour), first, c.want)
		})
	}
}

// uploadsToBucket sends log segments to a bucket, and keeps the manifest in memory.
type uploadsToBucket struct {
	objstore.Store
	to *objstore.Bucket
}

func (s uploadsToBucket) Put(ctx context.Context, name string, b []byte, once bool) error {
	return s.to.Put(ctx, name, b, once)
}

func (s uploadsToBucket) PutInTurn(ctx context.Context, name string, b []byte, turn objstore.Turn) error {
	return s.to.PutInTurn(ctx, name, b, turn)
}

// Bug: at Ceph with a lock, a log segment began to travel only after the segment before it was stored.
func TestSegmentsTravelTogetherAtCeph(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, d := modeltest.DistantWorld(t, 1)
		ceph := &cephModel{objects: map[string][]cephVersion{}}
		var mu sync.Mutex // guards the counts
		var travelling, most int
		count := func(n int) {
			mu.Lock()
			defer mu.Unlock()
			travelling += n
			most = max(most, travelling)
		}
		s := objstore.BucketAt(t, func(answer http.ResponseWriter, r *http.Request) {
			switch segment, ok := archive.ParseSegment(path.Base(r.URL.Path)); {
			case !ok || r.Method != http.MethodPut:
			case strings.Contains(r.URL.Path, objstore.ReceiptsDir): // a later receipt travels faster
				time.Sleep(time.Duration(w.Commit-segment.To.Seq) * 10 * time.Millisecond) // virtual time
			default:
				count(1)
				defer count(-1)
				time.Sleep(time.Second) // virtual time
				body, err := io.ReadAll(r.Body)
				if err != nil {
					t.Error(err)
				}
				r.Body = io.NopCloser(bytes.NewReader(body))
			}
			ceph.serve(answer, r)
		})
		s.Product().Ceph().Store(true)
		const segments = 6
		u := modeltest.Backlog(w, segments)
		u.Journal = singleRecords{w}
		u.Archive.Store = uploadsToBucket{d.MemoryStore, s.WithRetention(objstore.Retention{For: time.Hour, Mode: objstore.Compliance}).(*objstore.Bucket)}
		if _, err := u.Send(t.Context()); err != nil || most != archive.SegmentsInFlight {
			t.Fatalf("%d segments have travelled at a time, want %d: %v", most, archive.SegmentsInFlight, err)
		}
		dir := path.Dir(u.Archive.SegmentName(archive.LogSegment{}))
		all, err := objstore.Histories(t.Context(), s, dir, "")
		if err != nil || len(all) != segments {
			t.Fatalf("got %d segments, want %d: %v", len(all), segments, err)
		}
		for name := range all {
			theft{T: t, thief: s}.redateAll(objstore.Join(dir, name))
			theft{T: t, thief: s}.rob(objstore.Join(dir, name))
		}
		// Each receipt's time shows the segments up to that one, without a gap or a doubt.
		for i, name := range slices.Sorted(maps.Keys(all)) {
			at := ceph.objects[objstore.Join(objstore.ReceiptsDir, dir, name)][0].time
			past, err := archive.AsOf(s, nil, at)
			if err != nil {
				t.Fatal(err)
			}
			if list, err := objstore.ListObjects(t.Context(), past, dir); err != nil || len(list) != i+1 || list[i].Name != name {
				t.Errorf("as of receipt %d: got %v, %v", i+1, list, err)
			}
		}
	})
}

// singleRecords makes a log segment of each record.
type singleRecords struct{ *modeltest.World }

func (j singleRecords) Records(from, _ record.Seq, _ int64) ([]*record.Record, error) {
	return j.Recs[from-1 : from], nil
}
