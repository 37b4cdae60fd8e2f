package objstore

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
)

// The tests that use storetest or modeltest cannot be in this package, which those import. This file lends them its internals.

const (
	SentHeader = sentHeader
	StuckMax   = stuckMax
)

type (
	Bucket    = bucket
	Keepalive = keepalive
)

var (
	Run          = run[int]
	StatusOf     = statusOf
	TrialContent = trialContent
)

func (s *bucket) Client() *minio.Client { return s.client }

func (s *bucket) CurrentTag(ctx context.Context, name string) (string, error) {
	return s.currentTag(ctx, name)
}

func (s *bucket) SetDoubtful(to DoubtRule) { s.doubtful = to }

func (s *bucket) Doubtful() DoubtRule { return s.doubtful }

func (s *bucket) IfMatch() *condition { return &s.ifMatch }

func (s *bucket) SetName(to string) { s.name = to }

func (s *bucket) Name() string { return s.name }

func (s *bucket) Prefix() string { return s.prefix }

func (s *bucket) Product() *product { return s.product }

func (s *bucket) PutReceipt(ctx context.Context, name, tag string) error {
	return s.putReceipt(ctx, name, tag)
}

func (s *bucket) SameBucket() *bucket { return s.sameBucket() }

func (c *condition) Learn(implemented bool, now time.Time) { c.learn(implemented, now) }

func (p *product) Ceph() *atomic.Bool { return &p.ceph }

// TryStoring runs the part of a trial that stores and reads one object.
func TryStoring(t *testing.T, s Store) (warnings []string, err error) {
	trial := &trial{store: s, dir: "check"}
	err = trial.storeOnce(t.Context())
	return trial.warnings, err
}

// handlerTransport serves requests without a network, so that it works in virtual time.
type handlerTransport http.HandlerFunc

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h(w, r)
	return w.Result(), r.Context().Err()
}

func BucketAt(t *testing.T, h handlerTransport) *bucket {
	s := &bucket{name: "backups", endpoint: "http://127.0.0.1", product: new(product)}
	var err error
	if s.client, err = minio.New("127.0.0.1", &minio.Options{Region: "us-east-1", MaxRetries: 1, Transport: headers{h, s.product}}); err != nil {
		t.Fatal(err)
	}
	return s
}
