package archive

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// Comes from: versions.go and retention.go. Does: implements Versioned and Lockable for an S3 bucket. Goes to: the
// bucket.

// sameBucket returns another Store for the same objects, which shares the connections of s.
func (s *bucket) sameBucket() *bucket {
	return &bucket{client: s.client, name: s.name, prefix: s.prefix, endpoint: s.endpoint, region: s.region}
}

// AtVersion implements Versioned.
func (s *bucket) AtVersion(id string) Store {
	other := s.sameBucket()
	other.version = id
	return other
}

// ListVersions implements Versioned.
func (s *bucket) ListVersions(ctx context.Context, dir, prefix string, visit func(Version) error) error {
	parent := s.prefix + dir + "/"
	ctx, moved, done := guard(ctx)
	defer done()
	for o := range s.client.ListObjectsIter(ctx, s.name, minio.ListObjectsOptions{Prefix: parent + prefix, WithVersions: true}) {
		if o.Err != nil {
			return s.failed(ctx, "list the versions of", dir, o.Err)
		}
		moved()
		object := Object{Name: strings.TrimPrefix(o.Key, parent), Bytes: o.Size, Time: versionTime(o.VersionID, o.LastModified), Cold: isCold(o.StorageClass)}
		if err := visit(Version{Object: object, ID: o.VersionID, Deleted: o.IsDeleteMarker, Latest: o.IsLatest}); err != nil {
			return err
		}
	}
	return s.failed(ctx, "list the versions of", dir, ctx.Err())
}

// versionTime returns when a version was stored. That is its listed time, except at versitygw, which lists a replaced
// version with the time of its replacement, and a delete marker with the time of the deleted version. Its version IDs
// are ULIDs, whose first ten digits are the right time in milliseconds.
func versionTime(id string, listed time.Time) time.Time {
	const (
		digits     = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
		ulidLength = 26
		timeDigits = 10
	)
	if len(id) != ulidLength || strings.Trim(id, digits) != "" {
		return listed
	}
	milliseconds := int64(0)
	for _, digit := range id[:timeDigits] {
		milliseconds = milliseconds*int64(len(digits)) + int64(strings.IndexRune(digits, digit))
	}
	at := time.UnixMilli(milliseconds)
	if at.Year() < 2020 || time.Until(at) > 24*time.Hour { // the ID only looks like a ULID
		return listed
	}
	return at
}

// WithRetention implements Lockable.
func (s *bucket) WithRetention(r Retention) Store {
	other := s.sameBucket()
	other.retention = r
	return other
}

func (m LockMode) forS3() minio.RetentionMode { return minio.RetentionMode(strings.ToUpper(string(m))) }

// put stores an object, with retention if a backup needs it. If the store refuses the retention, put stores the object
// without it, because a backup without a lock is better than none. The Retainer reports that.
func (s *bucket) put(ctx context.Context, name string, b []byte, o minio.PutObjectOptions) (tag string, err error) {
	if !s.retention.Covers(name) || !s.lockHeaders.try(time.Now()) {
		return s.upload(ctx, name, b, o)
	}
	locked := o
	locked.Mode = s.retention.Mode.forS3()
	locked.RetainUntilDate = s.retention.Until(time.Now())
	tag, err = s.upload(ctx, name, b, locked)
	status := statusOf(err)
	accepted := status != http.StatusForbidden && status != http.StatusNotImplemented && (status != http.StatusBadRequest || !final(err))
	if !accepted {
		tag, err = s.upload(ctx, name, b, o)
	}
	if err == nil {
		s.lockHeaders.learn(accepted, time.Now())
	}
	return tag, err
}

// CheckLock implements Lockable.
func (s *bucket) CheckLock(ctx context.Context) error {
	ctx, _, done := guard(ctx)
	defer done()
	state, _, _, _, err := s.client.GetObjectLockConfig(ctx, s.name)
	if err == nil && state == "Enabled" {
		return nil
	}
	answer, _ := errors.AsType[minio.ErrorResponse](err)
	unsupported := answer.StatusCode == http.StatusNotImplemented || answer.Code == "InvalidRequest" || answer.Code == "ObjectLockConfigurationNotFoundError"
	if err == nil || unsupported {
		return refusal{fmt.Errorf("%w: %s", ErrNoLock, s)}
	}
	return s.failed(ctx, "read", "the configuration of object lock", err)
}

// Retain implements Lockable.
func (s *bucket) Retain(ctx context.Context, name string, mode LockMode, until time.Time) error {
	err := s.putRetention(ctx, name, mode.forS3(), until)
	if !IsRefusal(err) {
		return err
	}
	// The store also refuses to shorten a retention, such as the bucket's default, and to change its mode.
	hasMode, has, unread := s.retentionOf(ctx, name)
	switch {
	case errors.Is(unread, ErrMissing):
		return unread
	case unread != nil, has.IsZero():
		return err
	case !has.Before(until):
		return nil
	case hasMode != mode.forS3():
		return s.putRetention(ctx, name, hasMode, until)
	}
	return err
}

func (s *bucket) putRetention(ctx context.Context, name string, mode minio.RetentionMode, until time.Time) error {
	ctx, _, done := guard(ctx)
	defer done()
	err := s.client.PutObjectRetention(ctx, s.name, s.prefix+name, minio.PutObjectRetentionOptions{Mode: &mode, RetainUntilDate: &until})
	if err == nil { // the store accepts retention now, so new objects must carry it again
		s.lockHeaders.learn(true, time.Now())
	}
	return s.retentionFailed(ctx, "extend the retention of", name, err)
}

// RetainedUntil implements Lockable.
func (s *bucket) RetainedUntil(ctx context.Context, name string) (time.Time, error) {
	_, until, err := s.retentionOf(ctx, name)
	return until, err
}

// retentionOf reads the retention from the object's headers, because the stores do not agree on the XML with which they
// answer GetObjectRetention.
func (s *bucket) retentionOf(ctx context.Context, name string) (minio.RetentionMode, time.Time, error) {
	ctx, _, done := guard(ctx)
	defer done()
	info, err := s.client.StatObject(ctx, s.name, s.prefix+name, minio.StatObjectOptions{})
	if err != nil {
		return "", time.Time{}, s.retentionFailed(ctx, "read the retention of", name, err)
	}
	until, _ := time.Parse(time.RFC3339, info.Metadata.Get("X-Amz-Object-Lock-Retain-Until-Date")) // zero without the header
	return minio.RetentionMode(info.Metadata.Get("X-Amz-Object-Lock-Mode")), until, nil
}

// retentionFailed is like failed, but knows that these requests are "not allowed" for a delete marker.
func (s *bucket) retentionFailed(ctx context.Context, what, name string, err error) error {
	if statusOf(err) == http.StatusMethodNotAllowed {
		return fmt.Errorf("%s %s: %w", what, name, ErrMissing)
	}
	return s.failed(ctx, what, name, err)
}
