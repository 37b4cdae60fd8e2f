package objstore

import (
	"context"
	"io"
	"net/http"
	"time"
)

// Comes from: archive/upload_segments.go. Does: implements Pipelined for an S3 bucket, which stores no object before it has
// received the whole request. Goes to: the bucket.

const (
	// heldBytes is the end of a request's body that waits for its turn. It is much longer than the signatures that may
	// follow the content.
	heldBytes = 8 << 10
	// heldMax is how long a request waits for its turn before it fails. A store closes idle connections, and one that
	// serves few requests at a time may have put the earlier segment behind this one.
	heldMax = 10 * time.Second
)

// turnKey is the context key of a request's Turn.
type turnKey struct{}

// PutInTurn implements Pipelined.
func (s *bucket) PutInTurn(ctx context.Context, name string, b []byte, turn Turn) error {
	return s.Put(context.WithValue(ctx, turnKey{}, turn), name, b, true)
}

// heldBack returns r with a body whose end waits for the request's Turn, if it has one.
func heldBack(r *http.Request) *http.Request {
	turn, ok := r.Context().Value(turnKey{}).(Turn)
	if !ok || r.Body == nil {
		return r
	}
	held := r.Clone(r.Context())
	held.GetBody = nil
	held.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(io.LimitReader(r.Body, r.ContentLength-heldBytes), barrier(func() error {
		ctx, cancel := context.WithTimeout(r.Context(), heldMax)
		defer cancel()
		return turn(ctx)
	}), r.Body), r.Body}
	return held
}

// barrier is an empty reader that ends when the function has succeeded.
type barrier func() error

func (wait barrier) Read([]byte) (int, error) {
	if err := wait(); err != nil {
		return 0, context.Canceled // never err itself, which may be io.EOF or concern another object
	}
	return 0, io.EOF
}

// Turn waits until an object may appear in the store. It returns an error if the object must not appear.
type Turn func(context.Context) error

// Pipelined is a Store that can send most of an object before the object may appear.
type Pipelined interface {
	// PutInTurn is like Put with once, but stores the object only after turn has returned nil. It does not retry.
	PutInTurn(ctx context.Context, name string, b []byte, turn Turn) error
}
