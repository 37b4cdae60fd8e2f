package archive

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

	"github.com/blockrepl/blockrepl/journal/record"
)

// atCephModel runs a test in virtual time, which the real Ceph does not have.
func atCephModel(t *testing.T, name string, test func(theft, *cephModel)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			ceph := &cephModel{objects: map[string][]cephVersion{}}
			s := bucketAt(t, ceph.serve)
			s.product.ceph.Store(true)
			test(theft{t, s.WithRetention(Retention{time.Hour, Compliance}).(*bucket), s}, ceph)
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
	backup := newMemoryStore()
	a := &Archive{Store: backup, Volume: volumeID}
	small(t, a)
	describe(t, a, described())
	for name, content := range backup.list {
		if !getsReceipt(name) {
			continue
		}
		for how, want := range map[string]error{"no receipt": errDoubtful, "renewed receipt": errDoubtful, "redated receipt": errDoubtful,
			"later upload": ErrMissing, "later first upload": ErrMissing, "much later": ErrMissing} {
			atCephModel(t, how+" of "+name, func(t theft, ceph *cephModel) {
				var fields struct{ Written time.Time }
				_ = json.Unmarshal(contentOf(content), &fields) // segments and bases have their time in their name
				written := fields.Written
				switch path.Base(path.Dir(name)) {
				case segmentsDir:
					segment, _ := parseSegment(path.Base(name))
					written = time.Unix(0, segment.Time)
				case basesDir:
					base, _ := parseBase(path.Base(name))
					written = time.Unix(0, base.Time)
				}
				stored, extended := written.Add(-ahead), written.Add(time.Hour)
				at := stored.Add(time.Second)
				version := cephVersion{content, http.Header{}, extended}
				receipt := []cephVersion{{content: []byte(tagAtCeph(content)), time: extended}}
				switch how {
				case "no receipt":
					receipt = nil
				case "much later":
					at, receipt = written.Add(-signatureSkewMax-time.Second), nil
				case "later upload", "later first upload":
					at, receipt[0].time = stored.Add(-time.Second), stored
				}
				if how == "redated receipt" || how == "later upload" {
					version.header.Set(sentHeader, written.Format(time.RFC3339Nano))
				}
				ceph.objects[name] = []cephVersion{version, {time: extended.Add(time.Hour)}}
				ceph.objects[join(receiptsDir, name)] = receipt
				t.want(name, at, nil, want)
				t.thief.doubtful = ignoreDoubtful
				t.want(name, at, nil, ErrMissing)
			})
		}
	}
	atCephModel(t, "junk just after the time", func(t theft, _ *cephModel) {
		at := t.moment()
		segment := LogSegment{Time: time.Now().UnixNano()}
		segment.To.Seq = 1
		t.rob(a.segmentName(segment))
		t.want(a.segmentName(segment), at, nil, ErrMissing)
	})
}

// Bug: with a late or a stray receipt, a thief could make --as-of read a manifest that had been replaced by then.
func TestReceiptBringsNoOlderManifestBack(t *testing.T) {
	head := (&Archive{Volume: volumeID}).manifestName()
	for _, late := range []time.Duration{0, 2 * overlapMax, 2 * signatureSkewMax} {
		for moves := range 1 << 5 {
			redatesOld, redatesGood, redatesReceipt, replays, oldIsGone := moves&1 != 0, moves&2 != 0, moves&4 != 0, moves&8 != 0, moves&16 != 0
			atCephModel(t, fmt.Sprintf("renewal %v late, moves %05b", late, moves), func(t theft, ceph *cephModel) {
				old := t.putManifest(t.server, time.Now())
				good := t.putManifest(t.server, t.moment())
				time.Sleep(late) // virtual time
				t.must(t.server.putReceipt(t.Context(), head, tagAtCeph(old)))
				at := t.moment()
				if redatesOld {
					ceph.objects[head][0].time = time.Now()
				}
				if redatesGood {
					ceph.objects[head][1].time = time.Now()
				}
				for i, v := range ceph.objects[join(receiptsDir, head)] {
					if redatesReceipt && string(v.content) == tagAtCeph(good) {
						ceph.objects[join(receiptsDir, head)][i].time = time.Now()
					}
				}
				if oldIsGone { // its lock has ended, or its upload had failed
					ceph.objects[head] = ceph.objects[head][1:]
				}
				if replays {
					t.must(t.thief.Put(t.Context(), head, old, false))
				}
				t.rob(head)
				past, err := AsOf(t.thief, nil, at)
				t.must(err)
				if got, _ := past.Get(t.Context(), head, 1<<20); !bytes.Equal(got, good) {
					t.want(head, at, nil, errDoubtful)
				}
				if !redatesGood || !redatesReceipt { // otherwise nothing dates the good version
					t.thief.doubtful = ignoreDoubtful
					t.want(head, at, good, nil)
				}
			})
		}
	}
}

// Bug: --as-of refused a version that had replaced another server's version, which was written a moment later.
func TestAsOfTellsARaceOfServersFromAReplay(t *testing.T) {
	a := &Archive{Volume: volumeID}
	head := a.manifestName()
	for how, c := range map[string]struct {
		receipt  time.Duration // from the writing of the second version to the receipt of the first
		original bool          // the first version was also stored before the second
		want     error
	}{
		"race":                         {time.Second, false, nil},
		"replay with an early receipt": {-time.Second, false, errDoubtful},
		"replay with a late receipt":   {2 * overlapMax, true, errDoubtful},
	} {
		atCephModel(t, how, func(t theft, ceph *cephModel) {
			now := time.Now()
			first, err := a.sealManifest(&Manifest{Server: "a", Written: now.Add(-2 * time.Second)})
			t.must(err)
			second, err := a.sealManifest(&Manifest{Server: "b", Written: now})
			t.must(err)
			if c.original {
				ceph.objects[head] = []cephVersion{{first, http.Header{}, now.Add(-time.Second)}}
			}
			ceph.objects[head] = append(ceph.objects[head], cephVersion{second, http.Header{}, now},
				cephVersion{first, http.Header{}, now.Add(2 * time.Hour)}, cephVersion{time: now.Add(3 * time.Hour)})
			ceph.objects[join(receiptsDir, head)] = []cephVersion{{content: []byte(tagAtCeph(first)), time: now.Add(c.receipt)}}
			if c.want != nil {
				first = nil
			}
			t.want(head, now.Add(time.Hour), first, c.want)
		})
	}
}

// uploadsToBucket sends log segments to a bucket, and keeps the manifest in memory.
type uploadsToBucket struct {
	Store
	to *bucket
}

func (s uploadsToBucket) Put(ctx context.Context, name string, b []byte, once bool) error {
	return s.to.Put(ctx, name, b, once)
}

func (s uploadsToBucket) PutInTurn(ctx context.Context, name string, b []byte, turn Turn) error {
	return s.to.PutInTurn(ctx, name, b, turn)
}

// Bug: at Ceph with a lock, a log segment began to travel only after the segment before it was stored.
func TestSegmentsTravelTogetherAtCeph(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, d := distantWorld(t, 1)
		ceph := &cephModel{objects: map[string][]cephVersion{}}
		var mu sync.Mutex // guards the counts
		var travelling, most int
		count := func(n int) {
			mu.Lock()
			defer mu.Unlock()
			travelling += n
			most = max(most, travelling)
		}
		s := bucketAt(t, func(answer http.ResponseWriter, r *http.Request) {
			switch segment, ok := parseSegment(path.Base(r.URL.Path)); {
			case !ok || r.Method != http.MethodPut:
			case strings.Contains(r.URL.Path, receiptsDir): // a later receipt travels faster
				time.Sleep(time.Duration(w.commit-segment.To.Seq) * 10 * time.Millisecond) // virtual time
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
		s.product.ceph.Store(true)
		const segments = 6
		u := backlog(w, segments)
		u.Journal = singleRecords{w}
		u.Archive.Store = uploadsToBucket{d.memoryStore, s.WithRetention(Retention{time.Hour, Compliance}).(*bucket)}
		if _, err := u.Send(t.Context()); err != nil || most != segmentsInFlight {
			t.Fatalf("%d segments have travelled at a time, want %d: %v", most, segmentsInFlight, err)
		}
		dir := path.Dir(u.Archive.segmentName(LogSegment{}))
		all, err := histories(t.Context(), s, dir, "")
		if err != nil || len(all) != segments {
			t.Fatalf("got %d segments, want %d: %v", len(all), segments, err)
		}
		for name := range all {
			theft{T: t, thief: s}.redateAll(join(dir, name))
			theft{T: t, thief: s}.rob(join(dir, name))
		}
		// Each receipt's time shows the segments up to that one, without a gap or a doubt.
		for i, name := range slices.Sorted(maps.Keys(all)) {
			at := ceph.objects[join(receiptsDir, dir, name)][0].time
			past, err := AsOf(s, nil, at)
			if err != nil {
				t.Fatal(err)
			}
			if list, err := listObjects(t.Context(), past, dir); err != nil || len(list) != i+1 || list[i].Name != name {
				t.Errorf("as of receipt %d: got %v, %v", i+1, list, err)
			}
		}
	})
}

// singleRecords makes a log segment of each record.
type singleRecords struct{ *world }

func (j singleRecords) Records(from, _ record.Seq, _ int64) ([]*record.Record, error) {
	return j.recs[from-1 : from], nil
}
