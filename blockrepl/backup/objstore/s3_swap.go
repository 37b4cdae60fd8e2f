package objstore

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"
)

// Comes from: a write to a bucket that must not replace another server's object. Does: sends the condition in the form
// that this store understands, or without it if the store understands none. Goes to: the bucket.
//
// HTTP wants the tag of If-Match in quotes. Ceph's gateway compares the header with the tag without quotes, and so
// refuses a write although nobody has replaced the object. A refusal is therefore believed only after a read has shown
// another version. The bare tag is never sent on a mere guess, because a store may ignore a header that it cannot parse.
// That read may be stale, so a refusal also stands if the store has accepted If-Match within ConditionRetry.

// errCondition means that the store does not implement a conditional write, or refuses one although its condition
// holds.
var errCondition = errors.New("the object store does not understand the condition of a conditional write")

func (s *bucket) Swap(ctx context.Context, name string, b []byte, tag string) (stored string, err error) {
	c := &s.ifMatch
	if tag == "" {
		c = &s.ifNoneMatch
	}
	if !c.try(time.Now()) {
		return s.put(ctx, name, b, minio.PutObjectOptions{})
	}
	stored, err = s.putIf(ctx, name, b, tag)
	if err == nil && tag != "" {
		s.matchedAt.Store(time.Now().Unix())
	}
	implemented := !errors.Is(err, errCondition)
	if !implemented {
		stored, err = s.put(ctx, name, b, minio.PutObjectOptions{})
	}
	if err == nil || errors.Is(err, ErrExists) { // after any other error, it is unknown whether the store rejected the header
		c.learn(implemented, time.Now())
	}
	if tag != "" && statusOf(err) == http.StatusForbidden {
		return "", fmt.Errorf("%w; the keys must be allowed to replace this object, so protect it with versioning and object lock instead", err)
	}
	return stored, err
}

// putIf stores an object only if the stored version has this tag, or, if tag is "", only if the object does not exist.
// If the store does not understand the tag, putIf tries its other form, with or without quotes.
func (s *bucket) putIf(ctx context.Context, name string, b []byte, tag string) (stored string, err error) {
	bare := s.bareTags.Load()
	stored, err = s.putIfAs(ctx, name, b, tag, bare)
	if tag == "" || !errors.Is(err, errCondition) || statusOf(err) == http.StatusNotImplemented {
		return stored, err
	}
	mismatch := statusOf(err) == http.StatusPreconditionFailed
	stored, err = s.putIfAs(ctx, name, b, tag, !bare)
	if err == nil {
		s.bareTags.Store(!bare)
	}
	if mismatch && errors.Is(err, errCondition) && time.Since(time.Unix(s.matchedAt.Load(), 0)) < ConditionRetry {
		return "", ErrExists
	}
	return stored, err
}

// bareTagKey is the context key of an If-Match header without quotes, which minio cannot send.
type bareTagKey struct{}

// putIfAs makes one conditional write. If bare is set, it sends the tag without quotes.
func (s *bucket) putIfAs(ctx context.Context, name string, b []byte, tag string, bare bool) (string, error) {
	o := minio.PutObjectOptions{}
	request := ctx
	switch {
	case tag == "":
		o.SetMatchETagExcept("*")
	case bare:
		request = context.WithValue(ctx, bareTagKey{}, tag)
	default:
		o.SetMatchETag(tag)
	}
	stored, err := s.put(request, name, b, o)
	status := statusOf(err)
	switch {
	case errors.Is(err, ErrMissing), status == http.StatusPreconditionFailed && tag == "":
		return "", ErrExists
	case status == http.StatusNotImplemented:
		return "", fmt.Errorf("%w: %w", errCondition, err)
	case status == http.StatusPreconditionFailed, status == http.StatusConflict, status == http.StatusBadRequest && IsFinal(err):
		return "", s.explainRefusal(ctx, name, tag, err)
	}
	return stored, err
}

// explainRefusal finds out whether a conditional write was refused because its condition does not hold.
func (s *bucket) explainRefusal(ctx context.Context, name, tag string, refusal error) error {
	current, err := s.currentTag(ctx, name)
	switch {
	case err != nil:
		return err
	case current != tag:
		return ErrExists
	case statusOf(refusal) == http.StatusConflict: // a concurrent request that has stored nothing; a retry will tell
		return refusal
	}
	return fmt.Errorf("%w: %w", errCondition, refusal)
}

// currentTag returns the tag of an object, or "" if there is none. It does not download the content.
func (s *bucket) currentTag(ctx context.Context, name string) (string, error) {
	ctx, _, done := guard(ctx)
	defer done()
	body, info, _, err := minio.Core{Client: s.client}.GetObject(ctx, s.name, s.prefix+name, minio.GetObjectOptions{})
	if err == nil {
		_ = body.Close() // nothing was read from it
	}
	if err = s.failed(ctx, "read", name, err); errors.Is(err, ErrMissing) {
		return "", nil
	}
	return info.ETag, err
}

// statusOf returns the HTTP status with which the store has answered, or 0.
func statusOf(err error) int {
	answer, _ := errors.AsType[minio.ErrorResponse](err)
	return answer.StatusCode
}
