package objstore

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Store holds objects, which are named by slash-separated paths. Its methods are safe for concurrent use and
// return in bounded time. The stores that Open returns retry transient errors.
type Store interface {
	// Put stores an object atomically and durably. If once is set and the name is taken, Put keeps the
	// existing object and returns ErrExists.
	Put(ctx context.Context, name string, b []byte, once bool) error
	// Get returns an object, or ErrMissing. An object larger than bytesMax is an error.
	Get(ctx context.Context, name string, bytesMax int) ([]byte, error)
	// GetRange returns n > 0 bytes of an object from the offset off on, or ErrMissing. It returns ErrCorrupt if the
	// object ends before them.
	GetRange(ctx context.Context, name string, off int64, n int) ([]byte, error)
	// Load is like Get, but also returns a tag that identifies this version of the object.
	Load(ctx context.Context, name string, bytesMax int) (b []byte, tag string, err error)
	// Swap replaces the version identified by tag ("" for no object) and returns the new tag, or ErrExists if
	// the store has another version. A store without conditional writes replaces any version.
	Swap(ctx context.Context, name string, b []byte, tag string) (string, error)
	// MayKeepVersions reports whether the store may retain replaced objects, as a versioned bucket does.
	MayKeepVersions() bool
	// List calls visit for each object directly in dir, in name order. It skips names up to and including after.
	List(ctx context.Context, dir, after string, visit func(Object) error) error
	// Dirs returns the names of dir's subdirectories.
	Dirs(ctx context.Context, dir string) ([]string, error)
	// Delete removes an object. A missing object is not an error.
	Delete(ctx context.Context, name string) error
	// String describes the store, without secrets.
	String() string
}

// Object is an entry of a listing.
type Object struct {
	Name  string // without the directory
	Bytes int64
	Time  time.Time // when it was written, by the store's clock
	// Cold is set if the object's storage class, such as Glacier, requires that somebody thaws it before it can be
	// read.
	Cold bool
}

var (
	// ErrMissing means that the store has no object of that name.
	ErrMissing = fault.Kind{Cause: client.CauseNotFound, Status: http.StatusNotFound, Code: client.CodeNotFound}.New("there is no such object")
	// ErrExists means that a conditional write found another object in place.
	ErrExists = errors.New("there is such an object already")
	// ErrCold means that an object cannot be read until it is thawed. It is no damage, because nothing is lost.
	ErrCold = errors.New("the store has moved it to a storage class that cannot be read, such as Glacier; " +
		"thaw the archive's objects with the store's own tools, and exempt them from its lifecycle rules")
)

// Open returns the store for a URL without contacting it. The URL is file:///path, or s3://bucket/prefix with
// the options endpoint (such as http://10.0.0.9:9000; Amazon by default), region, credentials and profile.
//
// The credentials option names a file in the format of Amazon's tools, and profile selects a section of it.
// Without a file, the store uses the environment variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and
// AWS_SESSION_TOKEN. It never queries a metadata service.
//
// Only three characters are special: ? starts the options, & separates them, and % starts an escape of two
// hexadecimal digits.
func Open(address string) (Store, error) {
	s, err := OpenForAsOf(address)
	if b, ok := WithoutRetries(s).(*bucket); ok && b.doubtful != RefuseDoubtful {
		return nil, errors.New("archive: the option doubtful works only in --archive, together with --as-of")
	}
	return s, err
}

// OpenForAsOf is like Open, but also allows the option doubtful, which only AsOf obeys.
func OpenForAsOf(address string) (Store, error) {
	u, err := parse(address)
	if err != nil {
		return nil, err
	}
	switch u.Scheme {
	case "file":
		if u.RawQuery != "" || u.ForceQuery {
			return nil, errors.New("archive: url: a directory has no options; write %3F for a question mark in its name")
		}
		if u.Host != "" || !filepath.IsAbs(u.Path) {
			return nil, errors.New("archive: url: want file:///path")
		}
		return WithRetries(&files{root: filepath.Clean(u.Path)}, CallPatience, nil), nil
	case "s3":
		s, err := openS3(u)
		if err != nil {
			return nil, err
		}
		return WithRetries(s, CallPatience, nil), nil
	}
	return nil, errors.New("archive: url: want file:///path or s3://bucket/prefix")
}

func parse(address string) (*url.URL, error) {
	u, err := url.Parse(strings.ReplaceAll(address, "#", "%23"))
	if err != nil {
		why := err
		if e, ok := errors.AsType[*url.Error](err); ok {
			why = e.Err // omit the address, which may contain secrets
		}
		if _, ok := errors.AsType[url.EscapeError](err); ok {
			return nil, fmt.Errorf("archive: the url cannot be read: %w; write %%25 for a percent sign", why)
		}
		return nil, fmt.Errorf("archive: the url cannot be read: %w; want file:///path or s3://bucket/prefix", why)
	}
	if u.User != nil {
		return nil, errors.New("archive: a URL is no place for secrets: name a file with ?credentials=PATH, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	return u, nil
}

// ListObjects lists a directory.
func ListObjects(ctx context.Context, s Store, dir string) (list []Object, err error) {
	err = s.List(ctx, dir, "", func(o Object) error {
		list = append(list, o)
		return nil
	})
	return list, err
}

// Absent is ErrMissing with a text of its own.
type Absent string

func (e Absent) Error() string { return string(e) }
func (e Absent) Unwrap() error { return ErrMissing }

// ErrCorrupt means that an object is damaged.
var ErrCorrupt = errors.New("object is damaged")

// ErrEnough stops prefetch or a walk early.
var ErrEnough = errors.New("enough")

// FindSecrets checks that the credentials file named in a store's URL, if any, is usable.
func FindSecrets(address string) error {
	u, err := parse(address)
	if err != nil || u.Scheme != "s3" {
		return err
	}
	q, err := optionsOf(u)
	if err != nil || q.Get("credentials") == "" {
		return err
	}
	_, err = (&secrets{path: q.Get("credentials"), profile: q.Get("profile")}).Retrieve()
	return err
}

// CredentialsFile returns the path of the credentials file that a store's URL names, or "".
func CredentialsFile(address string) string {
	u, err := parse(address)
	if err != nil {
		return ""
	}
	q, _ := optionsOf(u) // Open reports malformed options
	return q.Get("credentials")
}
