package objstore

import (
	"context"
	"fmt"
	"net/http"

	"github.com/minio/minio-go/v7"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: a listing of a bucket. Does: counts every new page as progress, and asks again for a page that fails. Goes
// to: the bucket.
//
// A store that has to pass many delete markers answers with empty pages. minio does not show these pages to its caller,
// and cannot resume a listing at one of them, so the HTTP transport looks after them.

const (
	// emptyPagesMax bounds the consecutive pages without an entry, and with them a listing that goes in a circle.
	emptyPagesMax = 100_000
	// pageTries bounds the requests for one page.
	pageTries = 5
)

// pagesKey is the context key of a listing's *pages.
type pagesKey struct{}

// pages follows the requests of one listing, which are sequential.
type pages struct {
	moved keepalive
	query string // of the last request; it names the page
	empty int    // the requests since the last entry
}

// listPages passes the entries of a listing to visit. what and dir describe the listing in an error.
func (s *bucket) listPages(ctx context.Context, what, dir string, o minio.ListObjectsOptions, visit func(minio.ObjectInfo) error) error {
	ctx, moved, done := guard(ctx)
	defer done() // stops the listing if visit fails
	p := &pages{moved: moved}
	for entry := range s.client.ListObjectsIter(context.WithValue(ctx, pagesKey{}, p), s.name, o) {
		if entry.Err != nil {
			return s.failed(ctx, what, dir, entry.Err)
		}
		moved()
		p.empty = 0
		if err := visit(entry); err != nil {
			return err
		}
	}
	return s.failed(ctx, what, dir, ctx.Err())
}

// request sends the request for a page.
func (p *pages) request(r *http.Request, send func(*http.Request) (*http.Response, error)) (*http.Response, error) {
	if r.URL.RawQuery == p.query || p.empty == emptyPagesMax {
		return nil, fmt.Errorf("its listing does not advance after %d pages without an object", p.empty)
	}
	first := p.query == ""
	p.query = r.URL.RawQuery
	p.empty++
	p.moved()
	for try := 1; ; try++ {
		answer, err := send(r)
		if first || try == pageTries || err == nil && (answer.StatusCode < http.StatusBadRequest || refused(answer.StatusCode)) {
			return answer, err
		}
		if err == nil {
			_ = answer.Body.Close() // nothing was read from it
		}
		if !clock.Sleep(r.Context(), pauseMin<<(try-1)) {
			return nil, r.Context().Err()
		}
	}
}
