package objstore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: a listing of versions. Does: finds out when a version was stored, at the stores that list it with a later
// time. Goes to: versions.go.
//
//	Amazon, MinIO  keep the time
//	versitygw      lists the time of the version's replacement; its ID has the right time
//	SeaweedFS      lists the time of the version's last retention; its ID has the right time
//	Ceph 16        lists a replaced or deleted version with the time of its last retention; only a receipt has the right time

// product says which program serves a bucket. It goes by headers that no client can add to an object, because a thief
// must not be able to make a reader distrust the store's times.
type product struct{ ceph, seaweedFS atomic.Bool }

func (p *product) learn(answer http.Header) {
	if answer.Get("X-Rgw-Object-Type") != "" {
		p.ceph.Store(true)
	}
	if strings.HasPrefix(answer.Get("Server"), "SeaweedFS") {
		p.seaweedFS.Store(true)
	}
}

// versionTime returns the time in a version's ID, or else its listed time.
func (p *product) versionTime(id string, listed time.Time) time.Time {
	at := timeOfULID(id)
	if p.seaweedFS.Load() {
		at = timeOfSeaweedID(id)
	}
	if at.Year() < 2020 || time.Until(at) > 24*time.Hour { // the ID only seems to have a time
		return listed
	}
	return at
}

// timeOfULID returns the time in the first ten digits of a ULID, or zero.
func timeOfULID(id string) time.Time {
	const (
		digits     = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
		ulidLength = 26
		timeDigits = 10
	)
	if len(id) != ulidLength || strings.Trim(id, digits) != "" {
		return time.Time{}
	}
	milliseconds := int64(0)
	for _, digit := range id[:timeDigits] {
		milliseconds = milliseconds*int64(len(digits)) + int64(strings.IndexRune(digits, digit))
	}
	return time.UnixMilli(milliseconds)
}

// timeOfSeaweedID returns the time in the first 16 of 32 hexadecimal digits, or zero. The digits count nanoseconds, either
// up from zero or down from the largest number.
func timeOfSeaweedID(id string) time.Time {
	n, err := strconv.ParseInt(id[:len(id)/2], 16, 64)
	if err != nil || len(id) != 32 {
		return time.Time{}
	}
	return time.Unix(0, min(n, math.MaxInt64-n))
}

// mayBeUnrecognized reports whether the store may redate versions, although no answer has shown that yet.
func (s *bucket) mayBeUnrecognized() bool {
	return s.endpoint != amazon && !s.product.seaweedFS.Load() && !s.product.ceph.Load()
}

// StoredBetween implements redating.
func (s *bucket) StoredBetween(ctx context.Context, name string, v Version) (earliest, latest time.Time, err error) {
	modified := v.Time
	if s.mayBeUnrecognized() {
		info, err := s.stat(ctx, name, v.ID)
		if err == nil {
			modified = info.LastModified
		} else if !IsFinal(err) { // no server has stored a version that the keys may not read, so the listed time will do
			return earliest, latest, err
		}
	}
	switch {
	case s.product.ceph.Load() && !v.Latest:
		return time.Time{}, v.Time, nil
	case v.Time.Sub(modified) > time.Second: // only the listing has a new time; the header has whole seconds
		return modified, modified.Add(time.Second), nil
	}
	return v.Time, v.Time, nil
}

// RuleForDoubt implements redating.
func (s *bucket) RuleForDoubt() DoubtRule { return s.doubtful }

// stat reads the headers of a version, or of the present version if id is "".
func (s *bucket) stat(ctx context.Context, name, id string) (minio.ObjectInfo, error) {
	ctx, _, done := guard(ctx)
	defer done()
	info, err := s.client.StatObject(ctx, s.name, s.prefix+name, minio.StatObjectOptions{VersionID: id})
	return info, s.retentionFailed(ctx, "read the headers of", name, err)
}

// errRedated means that a store forgets when a version was stored, and that this program knows no way around that.
var errRedated = errors.New("the store gives an object a new time when its lock is extended, so --as-of would not find the backups")

// tryExtension implements redating.
func (s *bucket) tryExtension(ctx context.Context, name string, extend func() error) error {
	before, err := s.stat(ctx, name, "")
	if err != nil {
		return err
	}
	if s.product.ceph.Load() || !s.product.versionTime(before.VersionID, time.Time{}).IsZero() {
		return extend()
	}
	if !clock.Sleep(ctx, time.Second) { // the header has whole seconds
		return ctx.Err()
	}
	if err := extend(); err != nil {
		return err
	}
	after, err := s.stat(ctx, name, "")
	if err == nil && after.LastModified.After(before.LastModified) {
		return fmt.Errorf("%w; if it is SeaweedFS or Ceph behind a proxy, pass on the headers Server and X-Rgw-Object-Type", errRedated)
	}
	return err
}
