package objstore_test

import (
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
)

// lockTable adds object lock to a storetest.QuirkyServer.
type lockTable struct {
	mu               sync.Mutex           // guards the fields below
	locks            map[string][2]string // the mode and the end, by path
	inUpload         string               // "refuses" or "ignores" a lock in an upload; "" accepts it
	refusesRetention bool
}

func (l *lockTable) change(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func (l *lockTable) serve(w http.ResponseWriter, r *http.Request) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	const modeHeader, untilHeader = "X-Amz-Object-Lock-Mode", "X-Amz-Object-Lock-Retain-Until-Date"
	deny := storetest.Answers(403, "AccessDenied", func(*http.Request) bool { return true })
	had := l.locks[r.URL.Path]
	switch {
	case r.URL.Query().Has("object-lock"):
		fmt.Fprint(w, "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>")
		return true
	case r.URL.Query().Has("retention"):
		var want struct{ Mode, RetainUntilDate string }
		if xml.NewDecoder(r.Body).Decode(&want) != nil || l.refusesRetention || had[0] != "" && had[0] != want.Mode {
			return deny(w, r)
		}
		l.locks[r.URL.Path] = [2]string{want.Mode, want.RetainUntilDate}
		return true
	case r.Method == http.MethodHead:
		w.Header().Set(modeHeader, had[0])
		w.Header().Set(untilHeader, had[1])
	case storetest.Has(modeHeader)(r) && l.inUpload == "refuses":
		return deny(w, r)
	case storetest.Has(modeHeader)(r) && l.inUpload == "":
		l.locks[r.URL.Path] = [2]string{r.Header.Get(modeHeader), r.Header.Get(untilHeader)}
	}
	r.Header.Del(modeHeader)
	r.Header.Del(untilHeader)
	return false
}

// backUp stores a small volume with locks in that mode. It returns the name of its log segment too.
func (l *lockTable) backUp(t *testing.T, mode objstore.LockMode) (a *archive.Archive, living retention.Living, segment string) {
	l.locks = map[string][2]string{}
	s, err := objstore.WithRetention(storetest.Open(t, storetest.QuirkyServer(t, l.serve)), objstore.Retention{For: 30 * modeltest.OneDay, Mode: mode})
	if err != nil {
		t.Fatal(err)
	}
	a = &archive.Archive{Store: s, Volume: modeltest.VolumeID}
	modeltest.Small(t, a)
	inv, err := a.Inventory(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return a, retention.Living{Base: &inv.Bases[0]}, a.SegmentName(inv.Segments[0])
}

func wantLocked(t *testing.T, a *archive.Archive, name string) {
	t.Helper()
	has, err := objstore.WithoutRetries(a.Store).(objstore.Lockable).LockOf(t.Context(), name)
	if err = errors.Join(err, a.UnlockedUpload()); err != nil || has.Mode != objstore.Compliance || time.Until(has.Until) < 30*modeltest.OneDay {
		t.Errorf("%s has the lock %v: %v", name, has, err)
	}
}

func TestObjectIsLockedIfItsUploadCannotCarryTheLock(t *testing.T) {
	for _, how := range []string{"refuses", "ignores"} {
		a, _, segment := (&lockTable{inUpload: how}).backUp(t, objstore.Compliance)
		wantLocked(t, a, segment)
		wantLocked(t, a, a.ManifestName())
	}
}

func TestUnlockedUploadIsReportedUntilItIsLocked(t *testing.T) {
	l := &lockTable{inUpload: "refuses", refusesRetention: true}
	a, living, segment := l.backUp(t, objstore.Compliance)
	r := &retention.Retainer{Retention: objstore.Retention{For: 30 * modeltest.OneDay, Mode: objstore.Compliance}}
	if _, err := r.Extend(t.Context(), a, living, time.Now()); err == nil || !errors.Is(a.UnlockedUpload(), objstore.ErrUnlocked) {
		t.Errorf("got %v and %v, want a refusal and ErrUnlocked", err, a.UnlockedUpload())
	}
	l.change(func() { l.refusesRetention = false })
	if _, err := r.Extend(t.Context(), a, living, time.Now()); err != nil {
		t.Error(err)
	}
	wantLocked(t, a, segment)
}

// A server of 0.5.0, or one that dies after an upload, leaves such a log segment.
func TestRetainerFindsAnUnlockedSegmentAmongLockedOnes(t *testing.T) {
	l := new(lockTable)
	a, living, segment := l.backUp(t, objstore.Compliance)
	later := archive.LogSegment{From: living.Base.At}
	later.To.Seq = 99
	if err := a.Store.Put(t.Context(), a.SegmentName(later), objstore.TrialContent, true); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second server finds the notes of the first
		l.change(func() { delete(l.locks, "/backups/block/repl/"+segment) })
		if _, err := (&retention.Retainer{Retention: objstore.Retention{For: 30 * modeltest.OneDay, Mode: objstore.Compliance}}).Extend(t.Context(), a, living, time.Now()); err != nil {
			t.Error(err)
		}
		wantLocked(t, a, segment)
	}
}

func TestRetainerReportsTheModeThatTheObjectsHave(t *testing.T) {
	l := new(lockTable)
	a, _, _ := l.backUp(t, objstore.Governance)
	now := time.Now()
	want := func(r *retention.Retainer, mode objstore.LockMode) {
		t.Helper()
		// Without a base in Living, no chunk is read back, so the extension itself must find the mode.
		if has, err := r.Extend(t.Context(), a, retention.Living{}, now); err != nil || has.Mode != mode {
			t.Errorf("got %v, %v; want the mode %s", has, err, mode)
		}
	}
	harden := func(chunks bool) {
		l.change(func() {
			for name, lock := range l.locks {
				if chunks == strings.Contains(name, objstore.ChunksDir) {
					l.locks[name] = [2]string{"COMPLIANCE", lock[1]}
				}
			}
		})
	}
	want(&retention.Retainer{Retention: objstore.Retention{For: 30 * modeltest.OneDay, Mode: objstore.Governance}}, objstore.Governance)
	harden(false)
	var r *retention.Retainer
	for range 2 { // the setting is changed, and then the server restarts
		r = &retention.Retainer{Retention: objstore.Retention{For: 30 * modeltest.OneDay, Mode: objstore.Compliance}}
		want(r, objstore.Governance)
	}
	requests := r.Requests.Load()
	if want(r, objstore.Governance); r.Requests.Load() != requests {
		t.Error("the objects were extended twice in one period")
	}
	now = now.Add(r.Period())
	want(r, objstore.Governance)
	harden(true)
	want(r, objstore.Compliance)
	if _, err := a.Store.Get(t.Context(), fmt.Sprintf("volumes/%s/retained/%016x.compliance.all", a.Volume, r.Until(now).Unix()), 1024); err != nil {
		t.Errorf("the name of a note has changed: %v", err)
	}
}

// datedVersion is a version that was stored, and is listed, so many hours after the time of --as-of.
type datedVersion struct {
	stored, listed time.Duration
	content        []byte
}

// redatingBucket has one object, whose versions are given oldest first. None is the present one.
func redatingBucket(t *testing.T, kind, name string, at time.Time, versions []datedVersion) *objstore.Bucket {
	id := func(v datedVersion) string {
		return archive.Hex16(uint64(1<<63-1-at.Add(v.stored*time.Hour).UnixNano())) + archive.Hex16(0)
	}
	return objstore.BucketAt(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Server", kind)
		if r.URL.Query().Has("object-lock") {
			status, code := http.StatusForbidden, "AccessDenied"
			if kind == "Ceph without lock" {
				status, code = http.StatusNotFound, "ObjectLockConfigurationNotFoundError"
			}
			if kind == "Ceph behind a proxy" {
				status, code = http.StatusNotImplemented, "NotImplemented"
			}
			w.WriteHeader(status)
			fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
			return
		}
		listing := ""
		for _, v := range versions {
			listed := at.Add(v.listed * time.Hour)
			if kind == "MinIO" {
				listed = at.Add(v.stored * time.Hour)
			}
			listing = fmt.Sprintf("<Version><Key>%s</Key><VersionId>%s</VersionId><LastModified>%s</LastModified></Version>", name, id(v), listed.Format(time.RFC3339)) + listing
			if r.URL.Query().Get("versionId") != id(v) {
				continue
			}
			switch kind {
			case "Ceph", "Ceph behind a proxy", "Ceph without lock":
				w.Header().Set("X-Rgw-Object-Type", "Normal")
			case "only the listing":
				listed = at.Add(v.stored * time.Hour)
			}
			w.Header().Set("Last-Modified", listed.Format(http.TimeFormat))
			_, _ = w.Write(v.content)
			return
		}
		_, _ = io.WriteString(w, "<ListVersionsResult>"+listing+"</ListVersionsResult>")
	})
}

func TestAsOfFindsVersionsWhoseLocksWereExtendedLater(t *testing.T) {
	at := time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)
	a := &archive.Archive{Volume: modeltest.VolumeID}
	head := func(written time.Duration) []byte {
		b, _ := a.SealManifest(&archive.Manifest{Written: at.Add(written * time.Hour)})
		return b
	}
	segment := func(written time.Duration) string {
		p := archive.LogSegment{Time: at.Add(written * time.Hour).UnixNano()}
		p.To.Seq = 1
		return a.SegmentName(p)
	}
	chunkName := a.ChunkName(a.Key.Sum(objstore.TrialContent))
	chunk, junk := storetest.Forged(storetest.ChunkKind, objstore.TrialContent), []byte("pay")
	for what, c := range map[string]struct {
		name     string
		versions []datedVersion
		want     []byte
	}{
		"extended":            {a.ManifestName(), []datedVersion{{-5, -3, head(-5)}, {-2, 1, head(-2)}, {2, 2, junk}}, head(-2)},
		"replaced later":      {a.ManifestName(), []datedVersion{{-5, -3, head(-5)}, {1, 2, head(1)}}, head(-5)},
		"overwritten":         {a.ManifestName(), []datedVersion{{-5, -3, head(-5)}, {1, 2, junk}}, head(-5)},
		"replayed":            {a.ManifestName(), []datedVersion{{-5, -3, head(-5)}, {1, 2, head(-9)}}, head(-5)},
		"forged":              {a.ManifestName(), []datedVersion{{-5, -3, head(-5)}, {1, 2, head(-1)}}, head(-5)},
		"segment":             {segment(-2), []datedVersion{{-2, 1, chunk}, {2, 2, junk}}, chunk},
		"overwritten segment": {segment(-2), []datedVersion{{-2, -1, chunk}, {2, 2, junk}}, chunk},
		"later segment":       {segment(1), []datedVersion{{1, 2, chunk}}, nil},
		"repaired chunk":      {chunkName, []datedVersion{{-5, -5, junk}, {-2, 1, chunk}}, chunk},
		"overwritten chunk":   {chunkName, []datedVersion{{-5, -5, chunk}, {1, 1, junk}}, chunk},
	} {
		for _, kind := range []string{"MinIO", "SeaweedFS", "Ceph", "only the listing"} {
			s := redatingBucket(t, kind, c.name, at, c.versions)
			if kind == "Ceph" { // Ceph shows nothing in which these two differ, so the operator decides
				s.SetDoubtful(map[string]objstore.DoubtRule{"extended": objstore.AcceptDoubtful, "forged": objstore.IgnoreDoubtful}[what])
			} else if what == "forged" { // the option must not overrule a store that knows the time
				s.SetDoubtful(objstore.AcceptDoubtful)
			}
			past, err := archive.AsOf(s, nil, at)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := past.Get(t.Context(), c.name, 1<<20); string(got) != string(c.want) || err != nil && !errors.Is(err, objstore.ErrMissing) {
				t.Errorf("%s at %s: got %q, %v; want %q", what, kind, got, err, c.want)
			}
		}
	}
}

// Bug: at Ceph, --as-of believed the time that a thief had written into an object or its name.
func TestAsOfRefusesAVersionThatOnlyItsWriterDates(t *testing.T) {
	at := modeltest.Noon.Add(time.Hour)
	forged := storetest.NewMemoryStore()
	a := &archive.Archive{Store: forged, Volume: modeltest.VolumeID}
	modeltest.Small(t, a)
	modeltest.Describe(t, a, modeltest.Described())
	if err := a.PutBase(t.Context(), &archive.Base{BaseName: archive.Snapshot{Number: 2, Time: modeltest.Noon}.BaseName(), Version: 1, Size: 1024}); err != nil {
		t.Fatal(err)
	}
	tried := 0
	for name, content := range forged.Objects {
		if !objstore.IsLockable(name) || strings.Contains(name, objstore.ChunksDir) {
			continue
		}
		tried++
		// The times of the first two hold, so this is just a slow upload. The proxy hides whether the bucket has locks.
		for kind, want := range map[string]error{"MinIO": objstore.ErrMissing, "Ceph without lock": objstore.ErrMissing, "Ceph behind a proxy": objstore.ErrDoubtful} {
			past, err := archive.AsOf(redatingBucket(t, kind, name, at, []datedVersion{{1, 1, content}}), nil, at)
			if err == nil {
				_, err = past.Get(t.Context(), name, 1<<20)
			}
			if !errors.Is(err, want) {
				t.Errorf("%s at %s: got %v, want %v", name, kind, err, want)
			}
		}
		for option, want := range map[string]error{"": objstore.ErrDoubtful, "&doubtful=ignore": objstore.ErrMissing, "&doubtful=accept": nil} {
			address := "s3://backups?endpoint=http://127.0.0.1" + option
			if _, err := objstore.Open(address); (err == nil) != (option == "") {
				t.Errorf("%q without --as-of: got %v", option, err)
			}
			opened, err := objstore.OpenForAsOf(address)
			if err != nil {
				t.Fatal(err)
			}
			configured := objstore.WithoutRetries(opened).(*objstore.Bucket).SameBucket()
			s := redatingBucket(t, "Ceph", name, at, []datedVersion{{1, 2, content}})
			s.SetDoubtful(configured.Doubtful())
			past, err := archive.AsOf(s, nil, at)
			if err == nil {
				_, err = past.Get(t.Context(), name, 1<<20)
			}
			if !errors.Is(err, want) {
				t.Errorf("%s with %q: got %v, want %v", name, option, err, want)
			}
		}
	}
	if tried != 6 {
		t.Errorf("tried %d objects, want a manifest, a description, a successor, a log segment and two bases", tried)
	}
	if _, err := objstore.OpenForAsOf("s3://backups?endpoint=http://127.0.0.1&doubtful=yes"); err == nil {
		t.Error("an unknown rule is accepted")
	}
}
