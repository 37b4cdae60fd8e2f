package objstore_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httputil"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
)

// cephModel is a bucket that gives a version a new time when its lock is extended. A version's ID is its index.
// It is harsher than Ceph 16, which lists the new time only if the version is replaced after the extension.
type cephModel struct {
	mu      sync.Mutex // guards objects
	objects map[string][]cephVersion
}

type cephVersion struct {
	content []byte // nil for a delete marker
	header  http.Header
	time    time.Time
}

func (c *cephModel) serve(w http.ResponseWriter, r *http.Request) {
	time.Sleep(time.Millisecond) // virtual time
	c.mu.Lock()
	defer c.mu.Unlock()
	name, query := strings.TrimPrefix(r.URL.Path, "/backups/"), r.URL.Query()
	versions := c.objects[name]
	id, err := strconv.Atoi(query.Get("versionId"))
	if err != nil {
		id = len(versions) - 1
	}
	switch match := r.Header.Get("If-Match"); {
	case query.Has("versions"):
		c.list(w, query.Get("prefix"))
	case query.Has("retention"):
		versions[id].time = time.Now()
	case match != "" && (id < 0 || match != objstore.TagAtCeph(versions[id].content)):
		w.WriteHeader(http.StatusPreconditionFailed)
	case r.Method == http.MethodPut:
		content, _ := io.ReadAll(httputil.NewChunkedReader(r.Body))
		c.objects[name] = append(versions, cephVersion{content, r.Header, time.Now()})
		w.Header().Set("ETag", objstore.TagAtCeph(content))
	case r.Method == http.MethodDelete:
		c.objects[name] = append(versions, cephVersion{time: time.Now()})
		w.WriteHeader(http.StatusNoContent)
	case id < 0 || versions[id].content == nil:
		w.WriteHeader(http.StatusNotFound)
	default:
		maps.Copy(w.Header(), versions[id].header)
		w.Header().Set("X-Rgw-Object-Type", "Normal")
		w.Header().Set("ETag", objstore.TagAtCeph(versions[id].content))
		w.Header().Set("Last-Modified", versions[id].time.UTC().Format(http.TimeFormat))
		_, _ = w.Write(versions[id].content)
	}
}

func (c *cephModel) list(w io.Writer, prefix string) {
	fmt.Fprint(w, "<ListVersionsResult>")
	for name, versions := range c.objects {
		for id, v := range slices.Backward(versions) {
			element, tag := "Version", objstore.TagAtCeph(v.content)
			if v.content == nil {
				element, tag = "DeleteMarker", ""
			}
			if strings.HasPrefix(name, prefix) {
				fmt.Fprintf(w, "<%s><Key>%s</Key><VersionId>%d</VersionId><IsLatest>%v</IsLatest><ETag>%q</ETag><LastModified>%s</LastModified></%[1]s>",
					element, name, id, id == len(versions)-1, tag, v.time.UTC().Format(time.RFC3339Nano))
			}
		}
	}
	fmt.Fprint(w, "</ListVersionsResult>")
}

// theft is a bucket at Ceph, with a server that locks its objects, and a thief.
type theft struct {
	*testing.T
	server, thief *objstore.Bucket
}

// atCeph runs a test on the model, or on the real Ceph that .ci/stores has started.
func atCeph(t *testing.T, name string, test func(theft)) {
	run := func(t *testing.T, s *objstore.Bucket) {
		test(theft{t, s.WithRetention(objstore.Retention{For: time.Hour, Mode: objstore.Compliance}).(*objstore.Bucket), s})
	}
	t.Run(name, func(t *testing.T) {
		if os.Getenv("BLOCKREPL_TEST_STORE") != "ceph" {
			synctest.Test(t, func(t *testing.T) {
				run(t, objstore.BucketAt(t, (&cephModel{objects: map[string][]cephVersion{}}).serve))
			})
			return
		}
		s := objstore.WithoutRetries(storetest.Open(t, storetest.RealServer(t))).(*objstore.Bucket)
		s.SetName(strings.ToLower(rand.Text()))
		if err := s.Client().MakeBucket(t.Context(), s.Name(), minio.MakeBucketOptions{ObjectLocking: true}); err != nil {
			t.Fatal(err)
		}
		run(t, s)
	})
}

func (t theft) must(err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// moment returns a time between the earlier and the later requests, even in a listing, which has whole milliseconds.
func (t theft) moment() time.Time {
	at := time.Now()
	for time.Since(at) < 2*time.Millisecond {
		t.versions("no/object")
	}
	return at
}

func (t theft) versions(name string) []objstore.Version {
	all, err := objstore.Histories(t.Context(), t.thief, path.Dir(name), path.Base(name))
	t.must(err)
	return all[path.Base(name)]
}

// putManifest replaces the manifest, and returns its content.
func (t theft) putManifest(s *objstore.Bucket, written time.Time) []byte {
	a := &archive.Archive{Volume: modeltest.VolumeID}
	b, err := a.SealManifest(&archive.Manifest{Written: written})
	t.must(err)
	tag, err := s.CurrentTag(t.Context(), a.ManifestName())
	t.must(err)
	_, err = s.Swap(t.Context(), a.ManifestName(), b, tag)
	t.must(err)
	return b
}

func (t theft) extend(name string) {
	_, err := t.server.Retain(t.Context(), name, objstore.ObjectLock{Mode: objstore.Compliance, Until: time.Now().Add(3 * time.Hour)})
	t.must(err)
}

// redate extends the lock of any version, as only a thief does.
func (t theft) redate(name string, v objstore.Version) {
	t.must(t.thief.Client().PutObjectRetention(t.Context(), t.thief.Name(), t.thief.Prefix()+name,
		minio.PutObjectRetentionOptions{VersionID: v.ID, Mode: new(minio.Compliance), RetainUntilDate: new(time.Now().Add(modeltest.OneDay))}))
}

func (t theft) rob(name string) {
	for _, name := range []string{name, objstore.Join(objstore.ReceiptsDir, name)} {
		t.must(t.thief.Put(t.Context(), name, []byte("pay"), false))
		t.must(t.thief.Delete(t.Context(), name))
	}
}

func (t theft) want(name string, at time.Time, want []byte, wantErr error) {
	t.Helper()
	t.thief.Product().Ceph().Store(false) // a reader does not know the store at first
	past, err := archive.AsOf(t.thief, nil, at)
	t.must(err)
	if got, err := past.Get(t.Context(), name, 1<<20); !bytes.Equal(got, want) || !errors.Is(err, wantErr) {
		t.Errorf("%s: got %q, %v; want %q, %v", name, got, err, want, wantErr)
	}
}

// Bug: at Ceph, --as-of refused every version whose lock was extended later.
func TestReceiptsDateVersionsAtCeph(t *testing.T) {
	head := (&archive.Archive{Volume: modeltest.VolumeID}).ManifestName()
	atCeph(t, "whole backup", func(t theft) {
		backup := storetest.NewMemoryStore()
		a := &archive.Archive{Store: backup, Volume: modeltest.VolumeID}
		modeltest.Small(t.T, a)
		modeltest.Describe(t.T, a, modeltest.Described())
		names := slices.DeleteFunc(slices.Sorted(maps.Keys(backup.Objects)), func(name string) bool { return !objstore.IsLockable(name) })
		for _, name := range names {
			t.must(t.server.Put(t.Context(), name, backup.Objects[name], true))
		}
		at := t.moment()
		for _, name := range names {
			t.extend(name)
			good := t.versions(name)[0]
			t.rob(name)
			t.want(name, at, backup.Objects[name], nil)
			t.redate(name, good)
			t.want(name, at, backup.Objects[name], nil)
		}
	})
	atCeph(t, "written before and sent after", func(t theft) {
		t.putManifest(t.server, time.Now())
		good := t.putManifest(t.server, time.Now())
		at := t.moment()
		t.extend(head)
		t.putManifest(t.server, at)
		t.rob(head)
		t.want(head, at, good, nil)
	})
	atCeph(t, "in flight", func(t theft) {
		t.putManifest(t.server, time.Now())
		t.must(t.server.PutReceipt(t.Context(), head, objstore.TagAtCeph(objstore.TrialContent)))
		t.putManifest(t.server, time.Now()) // another server's upload gets ahead
		at := t.moment()
		t.must(t.thief.Put(t.Context(), head, objstore.TrialContent, false))
		t.rob(head)
		t.want(head, at, objstore.TrialContent, nil)
	})
	atCeph(t, "uploaded without a receipt and extended", func(t theft) {
		t.putManifest(t.thief, time.Now())
		good := t.putManifest(t.thief, time.Now())
		t.extend(head)
		at := t.moment()
		t.extend(head)
		t.rob(head)
		t.want(head, at, good, nil)
	})
	for _, extended := range []bool{false, true} {
		atCeph(t, fmt.Sprint("replayed, extended ", extended), func(t theft) {
			old := t.putManifest(t.server, time.Now().Add(-time.Hour))
			t.moment()
			good := t.putManifest(t.server, time.Now())
			at := t.moment()
			if extended {
				t.extend(head)
			}
			t.must(t.server.PutReceipt(t.Context(), head, objstore.TagAtCeph(old))) // from an extension that good has overtaken
			renewed := t.moment()
			t.must(t.thief.Put(t.Context(), head, old, false))
			t.rob(head)
			t.want(head, at, good, nil)
			t.want(head, renewed, good, nil)
		})
	}
	atCeph(t, "forged with a receipt", func(t theft) {
		good := t.putManifest(t.server, time.Now())
		at := t.moment()
		t.extend(head)
		t.putManifest(t.thief, at)
		t.extend(head)
		t.rob(head)
		t.want(head, at, nil, objstore.ErrDoubtful)
		t.thief.SetDoubtful(objstore.IgnoreDoubtful)
		t.want(head, at, good, nil)
	})
	for _, receiptToo := range []bool{false, true} {
		atCeph(t, fmt.Sprint("redated by the thief, receipt ", receiptToo), func(t theft) {
			t.server.IfMatch().Learn(false, time.Now()) // so that each manifest takes one attempt, and has one receipt
			t.putManifest(t.server, time.Now())
			t.moment()
			want, wantErr := t.putManifest(t.server, time.Now()), error(nil)
			at := t.moment()
			for _, v := range t.versions(head) {
				t.redate(head, v)
			}
			if receipt := objstore.Join(objstore.ReceiptsDir, head); receiptToo {
				t.redate(receipt, t.versions(receipt)[1])
				want, wantErr = nil, objstore.ErrDoubtful
			}
			t.rob(head)
			t.want(head, at, want, wantErr)
		})
	}
	atCeph(t, "format, lock and deletion", func(t theft) {
		t.must(t.server.Put(t.Context(), head, []byte("abc"), true))
		receipt := "receipts/heads/" + modeltest.VolumeID.String()
		t.want(receipt, t.moment(), []byte("900150983cd24fb0d6963f7d28e17f72"), nil)
		if has, err := t.server.LockOf(t.Context(), receipt); err != nil || time.Until(has.Until) < time.Hour {
			t.Errorf("the receipt has the lock %v: %v", has, err)
		}
		t.must(t.thief.Delete(t.Context(), head))
		never := func(context.Context) error { return io.EOF }
		if err := t.server.PutInTurn(objstore.WithReceiptOrder(t.Context(), never, nil), head, objstore.TrialContent, never); err == nil {
			t.Error("an upload has not waited for its turn")
		}
		if _, err := t.thief.Get(t.Context(), receipt, 32); !errors.Is(err, objstore.ErrMissing) {
			t.Errorf("the receipt of a deleted object: got %v, want ErrMissing", err)
		}
	})
}

func TestRefusedReceiptIsReportedUntilOneIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var refuses atomic.Bool
		ceph := &cephModel{objects: map[string][]cephVersion{}}
		s := objstore.BucketAt(t, func(w http.ResponseWriter, r *http.Request) {
			if refuses.Load() && strings.Contains(r.URL.Path, "/receipts/") {
				w.WriteHeader(http.StatusForbidden)
				return
			}
			ceph.serve(w, r)
		})
		a := &archive.Archive{Store: s.WithRetention(objstore.Retention{For: time.Hour, Mode: objstore.Compliance}), Volume: modeltest.VolumeID}
		for _, refused := range []bool{false, true, false} {
			refuses.Store(refused)
			if err := a.Store.Put(t.Context(), a.ManifestName(), objstore.TrialContent, false); err != nil {
				t.Fatal(err)
			}
			if got := objstore.ReceiptProblem(a.Store); (got != "") != refused {
				t.Errorf("refused %v: got the problem %q", refused, got)
			}
		}
	})
}
