package objstore_test

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

func hasBareTag(r *http.Request) bool {
	return storetest.Has("If-Match")(r) && !storetest.HasQuotedTag(r)
}

// One store is asked throughout, as by a server that runs while the store is upgraded.
func TestSwapFindsTheFormOfTagThatTheStoreWants(t *testing.T) {
	var current atomic.Value
	var uploads atomic.Int32
	s := storetest.Open(t, storetest.QuirkyServer(t, func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPut {
			uploads.Add(1)
		}
		return current.Load().(storetest.Quirk)(w, r)
	}))
	ignoresBare := func(w http.ResponseWriter, r *http.Request) bool {
		return hasBareTag(r) && storetest.Ignores("If-Match")(w, r)
	}
	for i, c := range []struct {
		quirk storetest.Quirk
		extra int32 // uploads in vain
	}{{ignoresBare, 0}, {storetest.Ceph, 1}, {storetest.Ceph, 0}, {storetest.Answers(400, "InvalidArgument", hasBareTag), 1}} {
		current.Store(c.quirk)
		uploads.Store(0)
		name, tags := fmt.Sprint("head", i), []string{""}
		for version := range 3 {
			tag, err := s.Swap(t.Context(), name, []byte{byte(version)}, tags[version])
			if err != nil {
				t.Fatalf("store %d, version %d: %v", i, version, err)
			}
			tags = append(tags, tag)
		}
		if _, err := s.Swap(t.Context(), name, []byte{9}, tags[1]); !errors.Is(err, objstore.ErrExists) {
			t.Errorf("store %d, swap of a version that is gone: got %v, want ErrExists", i, err)
		}
		if got := uploads.Load(); got != 4+c.extra {
			t.Errorf("store %d: got %d uploads, want %d", i, got, 4+c.extra)
		}
	}
}

// Amazon answers 409 if another request for the name is under way, which need not store anything.
func TestConflictDoesNotCountAsStored(t *testing.T) {
	var happened atomic.Bool
	s := storetest.Open(t, storetest.QuirkyServer(t, storetest.Answers(409, "ConditionalRequestConflict", func(*http.Request) bool { return !happened.Swap(true) })))
	if err := s.Put(t.Context(), "part", []byte{1}, true); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Get(t.Context(), "part", 1); err != nil {
		t.Error(err)
	}
}

func TestDeletingAMissingObjectSucceedsAtGoogle(t *testing.T) {
	for code, fails := range map[string]bool{"NoSuchKey": false, "NoSuchBucket": true} {
		s := storetest.Open(t, storetest.QuirkyServer(t, storetest.Answers(404, code, func(*http.Request) bool { return true })))
		if err := s.Delete(t.Context(), "x"); (err != nil) != fails {
			t.Errorf("%s: got %v", code, err)
		}
	}
}

func TestBucketReportsColdObjects(t *testing.T) {
	s := storetest.Open(t, storetest.QuirkyServer(t, func(w http.ResponseWriter, r *http.Request) bool {
		if !r.URL.Query().Has("prefix") {
			return storetest.Answers(403, "InvalidObjectState", func(*http.Request) bool { return true })(w, r)
		}
		fmt.Fprint(w, "<ListBucketResult>")
		for _, class := range []string{"ARCHIVE", "DEEP_ARCHIVE", "GLACIER", "GLACIER_IR", "STANDARD"} {
			fmt.Fprintf(w, "<Contents><Key>block/repl/x/%s</Key><StorageClass>%[1]s</StorageClass></Contents>", class)
		}
		fmt.Fprint(w, "</ListBucketResult>")
		return true
	}))
	var cold []string
	err := s.List(t.Context(), "x", "", func(o objstore.Object) error {
		if o.Cold {
			cold = append(cold, o.Name)
		}
		return nil
	})
	if got := fmt.Sprint(cold); err != nil || got != "[DEEP_ARCHIVE GLACIER]" {
		t.Errorf("got %s, %v", got, err)
	}
	if _, err := s.Get(t.Context(), "x/GLACIER", 1); !errors.Is(err, objstore.ErrCold) || archive.IsDamage(err) {
		t.Errorf("got %v, want ErrCold", err)
	}
}

// Of the servers that replace one version at once, exactly one succeeds.
func TestConcurrentSwapsHaveOneWinner(t *testing.T) {
	stores := storetest.Buckets()
	delete(stores, "versitygw") // it keeps plain files, and is not relied on to compare and replace in one step
	for name, address := range stores {
		t.Run(name, func(t *testing.T) {
			s, tag := storetest.Open(t, address(t)), ""
			for round := range 10 {
				var winners atomic.Int32
				var servers sync.WaitGroup
				for server := range 3 {
					servers.Go(func() {
						_, err := s.Swap(t.Context(), "head", []byte(strconv.Itoa(3*round+server)), tag)
						if err == nil {
							winners.Add(1)
						} else if !errors.Is(err, objstore.ErrExists) {
							t.Error(err)
						}
					})
				}
				servers.Wait()
				var err error
				if _, tag, err = s.Load(t.Context(), "head", 10); err != nil || winners.Load() != 1 {
					t.Errorf("round %d has %d winners: %v", round, winners.Load(), err)
				}
			}
		})
	}
}

// The life of a volume after its first backup, which replaces and deletes every kind of object.
func TestBackupsAreReplacedVerifiedAndRemoved(t *testing.T) {
	for name, address := range storetest.Buckets() {
		t.Run(name, func(t *testing.T) {
			w, ctx := modeltest.NewWorld(t, 3, nil, storetest.Open(t, address(t))), t.Context()
			w.Busy = 0
			a := w.Up[0].Archive
			for round := range 3 {
				w.Lead() // a new epoch replaces the head
				w.Writes(5)
				w.Send(0, false)
				w.StepBase()
				w.StepBase()
				_, err := a.Describe(ctx, func(*archive.Description) *archive.Description {
					return &archive.Description{Cluster: fmt.Sprint("lab", round), Name: "vol0", Size: w.VolumeSize}
				})
				err = errors.Join(err, archive.Announce(ctx, a.Store, time.Now(), []record.VolumeID{{byte(round + 1)}}), archive.NewHeartbeatWriter(a.Store, a.Key, record.Incarnation{1}).Put(ctx, time.Now(), []archive.HeartbeatEntry{{Volume: a.Volume}}))
				if err != nil {
					t.Fatalf("round %d: %v", round, err)
				}
			}
			if e, err := inventory.ReadEntry(ctx, a); err != nil || e.Cluster != "lab2" || len(e.Manifest.Epochs) != 4 {
				t.Errorf("got %+v, %v; want the last description and head", e, err)
			}
			if c, err := restore.Verify(ctx, a, true, func(int, int) {}); err != nil || c.Bases == 0 || len(c.Damage) > 0 {
				t.Errorf("verify: got %+v, %v", c, err)
			}
			for range 2 {
				if _, err := retention.RemoveUnneeded(ctx, a, "vol0", "a", retention.Keep{}, false); err != nil {
					t.Error(err)
				}
			}
			if c, err := inventory.ReadCatalog(ctx, a.Store, nil); err != nil || c.Damage != nil || len(c.Entries) > 0 {
				t.Errorf("after the removal: got %+v, %v", c, err)
			}
		})
	}
}

// Bug: a store whose reads lag was taken for one without If-Match, and the newer version was overwritten.
func TestStaleReadDoesNotTurnARefusalIntoAnOverwrite(t *testing.T) {
	for name, store := range map[string]storetest.Quirk{"Ceph": storetest.Ceph, "wants quotes": storetest.Answers(400, "InvalidArgument", hasBareTag)} {
		t.Run(name, func(t *testing.T) {
			var staleTag atomic.Value
			staleTag.Store("")
			s := storetest.Open(t, storetest.QuirkyServer(t, func(w http.ResponseWriter, r *http.Request) bool {
				if tag := staleTag.Load().(string); tag != "" && r.Method == http.MethodGet {
					w.Header().Set("ETag", `"`+tag+`"`)
					w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
					return true
				}
				return store(w, r)
			}))
			first, err := s.Swap(t.Context(), "head", []byte("first"), "")
			if err == nil {
				_, err = s.Swap(t.Context(), "head", []byte("second"), first)
			}
			if err != nil {
				t.Fatal(err)
			}
			for _, tag := range []string{first, ""} {
				staleTag.Store(tag)
				if _, err := s.Swap(t.Context(), "head", []byte("late"), first); !errors.Is(err, objstore.ErrExists) {
					t.Errorf("with the stale tag %q: got %v, want ErrExists", tag, err)
				}
			}
			if got, err := s.Get(t.Context(), "head", 10); err != nil || string(got) != "second" {
				t.Errorf("the store has %q, %v", got, err)
			}
		})
	}
}
