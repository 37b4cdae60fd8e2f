package objstore

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// Comes from: uploads, and retention/retainer.go. Does: implements Lockable for an S3 bucket. Goes to: the bucket.

// lockCheckEvery is how often a server reads back the lock of an object that it has just uploaded.
const lockCheckEvery = time.Minute

// WithRetention implements Lockable.
func (s *bucket) WithRetention(r Retention) Store {
	other := s.sameBucket()
	other.retention = r
	return other
}

// put stores an object, with its lock and its receipt if it needs them.
func (s *bucket) put(ctx context.Context, name string, b []byte, o minio.PutObjectOptions) (tag string, err error) {
	if s.writesReceipt(name) {
		if err := s.putReceipt(ctx, name, TagAtCeph(b)); err != nil {
			return "", err
		}
		o.UserMetadata = map[string]string{sentHeader: time.Now().UTC().Format(time.RFC3339Nano)}
		return s.putAndLock(ctx, name, b, o)
	}
	tag, err = s.putAndLock(ctx, name, b, o)
	if err == nil && s.writesReceipt(name) { // reading the first lock back has shown that the store is Ceph
		err = s.putReceipt(ctx, name, tag)
	}
	return tag, err
}

// putAndLock stores an object, and locks it if a backup needs it. If the store refuses or ignores a lock in the upload, as
// MinIO does under some policies, a second request locks the object. If that fails too, the object stays, because a backup
// without a lock is better than none, and s.unlocked reports it.
func (s *bucket) putAndLock(ctx context.Context, name string, b []byte, o minio.PutObjectOptions) (tag string, err error) {
	want, ok := s.retention.lockFor(name, time.Now())
	if !ok {
		return s.upload(ctx, name, b, o)
	}
	tag, carried, err := s.uploadLocked(ctx, name, b, o, want)
	// An object that exists may stem from an earlier attempt whose answer was lost.
	if !carried && (err == nil || statusOf(err) == http.StatusPreconditionFailed) {
		s.unlocked.note(name, WithPatience(ctx, CallPatience, func(ctx context.Context) error { return s.lockUploaded(ctx, name, want) }))
	}
	return tag, err
}

// uploadLocked uploads an object, and reports whether the upload has carried the lock.
func (s *bucket) uploadLocked(ctx context.Context, name string, b []byte, o minio.PutObjectOptions, want ObjectLock) (tag string, carried bool, err error) {
	if !s.lockHeaders.try(time.Now()) {
		tag, err = s.upload(ctx, name, b, o)
		return tag, false, err
	}
	locked := o
	locked.Mode = want.Mode.forS3()
	locked.RetainUntilDate = want.Until
	tag, err = s.upload(ctx, name, b, locked)
	status := statusOf(err)
	carried = status != http.StatusForbidden && status != http.StatusNotImplemented && (status != http.StatusBadRequest || !IsFinal(err))
	if !carried {
		tag, err = s.upload(ctx, name, b, o)
	}
	if err == nil {
		carried = carried && s.keepsLocks(ctx, name, want)
		s.lockHeaders.learn(carried, time.Now())
	}
	return tag, carried, err
}

// keepsLocks reports whether an uploaded object has its lock. After one that has, it asks no more for lockCheckEvery.
func (s *bucket) keepsLocks(ctx context.Context, name string, want ObjectLock) bool {
	if time.Since(time.Unix(s.lockSeenAt.Load(), 0)).Abs() < lockCheckEvery {
		return true
	}
	has, err := s.LockOf(ctx, name)
	if err != nil { // the next upload asks again, and the Retainer checks this object
		return true
	}
	if has.Until.Before(want.Until) {
		return false
	}
	s.lockSeenAt.Store(time.Now().Unix())
	return true
}

// lockUploaded locks an object that was uploaded without a lock.
func (s *bucket) lockUploaded(ctx context.Context, name string, want ObjectLock) error {
	if !s.hasLock.Load() {
		if err := s.CheckLock(ctx); err != nil {
			return err
		}
	}
	mode, err := s.Retain(ctx, name, want)
	if err == nil && mode.IsWeakerThan(want.Mode) {
		return fmt.Errorf("the bucket has locked it in the mode %s", mode)
	}
	return err
}

// CheckLock implements Lockable.
func (s *bucket) CheckLock(ctx context.Context) error {
	ctx, _, done := guard(ctx)
	defer done()
	state, _, _, _, err := s.client.GetObjectLockConfig(ctx, s.name)
	if err == nil && state == "Enabled" {
		s.hasLock.Store(true)
		return nil
	}
	answer, _ := errors.AsType[minio.ErrorResponse](err)
	if answer.Code == "ObjectLockConfigurationNotFoundError" {
		return refusal{fmt.Errorf("%w: %s", ErrNeverLocked, s)}
	}
	if err == nil || answer.StatusCode == http.StatusNotImplemented || answer.Code == "InvalidRequest" {
		return refusal{fmt.Errorf("%w: %s", ErrNoLock, s)}
	}
	return s.failed(ctx, "read", "the configuration of object lock", err)
}

// Retain implements Lockable.
func (s *bucket) Retain(ctx context.Context, name string, want ObjectLock) (LockMode, error) {
	if err := s.renewReceipt(ctx, name); err != nil {
		return "", err
	}
	err := s.putRetention(ctx, name, want)
	if !IsRefusal(err) {
		return want.Mode, err
	}
	// The store also refuses to shorten a retention, such as the bucket's default, and to change its mode.
	switch has, unread := s.LockOf(ctx, name); {
	case unread != nil && !IsRefusal(unread):
		return "", unread
	case has.Until.IsZero():
	case !has.Until.Before(want.Until):
		return has.Mode, nil
	case has.Mode != want.Mode:
		return has.Mode, s.putRetention(ctx, name, ObjectLock{has.Mode, want.Until})
	}
	return "", err
}

func (s *bucket) putRetention(ctx context.Context, name string, want ObjectLock) error {
	ctx, _, done := guard(ctx)
	defer done()
	err := s.client.PutObjectRetention(ctx, s.name, s.prefix+name, minio.PutObjectRetentionOptions{Mode: new(want.Mode.forS3()), RetainUntilDate: &want.Until})
	err = s.retentionFailed(ctx, "extend the retention of", name, err)
	if statusOf(err) == http.StatusNotImplemented {
		return refusal{err}
	}
	return err
}

// LockOf implements Lockable. It reads the object's headers, because the stores do not agree on the XML with which they
// answer GetObjectRetention.
func (s *bucket) LockOf(ctx context.Context, name string) (ObjectLock, error) {
	info, err := s.stat(ctx, name, "")
	mode := LockMode(strings.ToLower(info.Metadata.Get("X-Amz-Object-Lock-Mode")))
	if err != nil || mode != Compliance && mode != Governance {
		return ObjectLock{}, err
	}
	until, _ := time.Parse(time.RFC3339, info.Metadata.Get("X-Amz-Object-Lock-Retain-Until-Date")) // zero without the header
	return ObjectLock{mode, until}, nil
}

// retentionFailed is like failed, but knows that these requests are "not allowed" for a delete marker.
func (s *bucket) retentionFailed(ctx context.Context, what, name string, err error) error {
	if statusOf(err) == http.StatusMethodNotAllowed {
		return fmt.Errorf("%s %s: %w", what, name, ErrMissing)
	}
	return s.failed(ctx, what, name, err)
}
