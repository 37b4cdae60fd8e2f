package objstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// bucket is a Store in an S3 bucket, below a prefix.
type bucket struct {
	client       *minio.Client
	name, prefix string // prefix ends with a slash, or is empty
	endpoint     string
	region       string
	product      *product
	doubtful     DoubtRule

	ifNoneMatch, ifMatch condition
	bareTags             atomic.Bool  // the store wants the tag of If-Match without quotes
	matchedAt            atomic.Int64 // when the store last accepted a write with If-Match, in seconds since 1970

	version     string       // the version that reads return; "" is the present one
	retention   Retention    // for new objects
	lockHeaders condition    // whether the store accepts the retention of a new object
	lockSeenAt  atomic.Int64 // when a new object was last seen to have its lock, in seconds since 1970
	hasLock     atomic.Bool  // CheckLock has succeeded
	unlocked    UnlockedUploads

	refusedReceipt atomic.Pointer[error] // nil once the store has accepted a later receipt
}

// amazon is the default endpoint.
const amazon = "https://s3.amazonaws.com"

// idleConnections is the number of connections that stay open for a minute, so that the requests of a base or a restore
// need no new ones. A server that only polls uses one, and the others close.
const idleConnections = 64

// optionsOf parses the options of a bucket's URL.
func optionsOf(u *url.URL) (url.Values, error) {
	q, err := url.ParseQuery(strings.ReplaceAll(u.RawQuery, "+", "%2B")) // a plus in a path is not a space
	if err != nil {
		return nil, fmt.Errorf("archive: options of the url: %w; write %%3B for a semicolon, and %%25 for a percent sign", err)
	}
	for key, values := range q {
		if !slices.Contains([]string{"endpoint", "region", "credentials", "profile", "doubtful"}, key) {
			return nil, fmt.Errorf("archive: unknown option %q; want endpoint, region, credentials, profile or doubtful; write %%26 for an & in a name", key)
		}
		if len(values) > 1 {
			return nil, fmt.Errorf("archive: the url has the option %s twice", key)
		}
	}
	if q.Get("profile") != "" && q.Get("credentials") == "" {
		return nil, errors.New("archive: the option profile names a section of a file: add credentials=FILE")
	}
	if rule := DoubtRule(q.Get("doubtful")); rule != RefuseDoubtful && rule != AcceptDoubtful && rule != IgnoreDoubtful {
		return nil, errors.New("archive: doubtful: want accept or ignore")
	}
	return q, nil
}

func openS3(u *url.URL) (Store, error) {
	q, err := optionsOf(u)
	if err != nil {
		return nil, err
	}
	endpoint := cmp.Or(q.Get("endpoint"), amazon)
	region := cmp.Or(q.Get("region"), "us-east-1") // avoids a location request
	at, err := url.Parse(endpoint)
	if err != nil || at.Host == "" || at.Scheme != "https" && at.Scheme != "http" || strings.Trim(at.Path, "/") != "" || at.User != nil || at.RawQuery != "" || at.Fragment != "" {
		return nil, errors.New("archive: endpoint: want https://host:port")
	}
	if u.Host == "" {
		return nil, errors.New("archive: the bucket is missing: want s3://bucket/prefix")
	}
	transport, err := minio.DefaultTransport(at.Scheme == "https")
	if err != nil {
		return nil, fmt.Errorf("archive: %w", err)
	}
	transport.MaxIdleConnsPerHost = idleConnections
	serves := new(product)
	client, err := minio.New(at.Host, &minio.Options{Creds: credentials.New(&secrets{path: q.Get("credentials"), profile: q.Get("profile")}), Secure: at.Scheme == "https", Region: region,
		MaxRetries: 1, Transport: headers{transport, serves}}) // WithRetries does the retrying
	if err != nil {
		return nil, fmt.Errorf("archive: %w", err)
	}
	prefix := strings.Trim(u.Path, "/")
	if prefix != "" {
		prefix += "/"
	}
	return &bucket{client: client, name: u.Host, prefix: prefix, endpoint: endpoint, region: region, product: serves, doubtful: DoubtRule(q.Get("doubtful"))}, nil
}

func (s *bucket) String() string {
	text := "s3://" + s.name + "/" + strings.TrimSuffix(s.prefix, "/")
	if s.endpoint != amazon {
		text += " at " + s.endpoint
	}
	return text
}

// MayKeepVersions implements Store. It is always true, because a server may lack permission to query
// versioning.
func (s *bucket) MayKeepVersions() bool { return true }

// Put implements Store. It also works with keys that may create objects but not replace them. Some stores then deny a
// conditional write of an existing object, and others deny every write that lacks the condition.
func (s *bucket) Put(ctx context.Context, name string, b []byte, once bool) (err error) {
	if once {
		_, err = s.Swap(ctx, name, b, "")
	} else {
		_, err = s.put(ctx, name, b, minio.PutObjectOptions{})
	}
	switch {
	case statusOf(err) != http.StatusForbidden:
	case once:
		if tag, unread := s.currentTag(ctx, name); unread == nil && tag != "" {
			return ErrExists
		}
	default:
		if _, notCreated := s.Swap(ctx, name, b, ""); notCreated == nil {
			return nil
		}
	}
	return err
}

// upload makes one request that stores an object.
func (s *bucket) upload(ctx context.Context, name string, b []byte, o minio.PutObjectOptions) (tag string, err error) {
	ctx, moved, done := guard(ctx)
	defer done()
	o.ContentType = "application/octet-stream"
	o.DisableMultipart = true
	o.SendContentMd5 = true
	// SeaweedFS ignores policies for an upload in signed chunks, and denies it. The signature still covers the MD5.
	o.DisableContentSha256 = s.product.seaweedFS.Load()
	o.Progress = uploadProgress(moved)
	info, err := s.client.PutObject(ctx, s.name, s.prefix+name, bytes.NewReader(b), int64(len(b)), o)
	return info.ETag, s.failed(ctx, "store", name, err)
}

// uploadProgress adapts a keepalive to minio's progress reader.
type uploadProgress keepalive

func (p uploadProgress) Read(b []byte) (int, error) {
	p()
	return len(b), nil
}

func (s *bucket) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	b, _, err := s.Load(ctx, name, bytesMax)
	return b, err
}

func (s *bucket) Load(ctx context.Context, name string, bytesMax int) (b []byte, tag string, err error) {
	ctx, moved, done := guard(ctx)
	defer done()
	body, info, _, err := minio.Core{Client: s.client}.GetObject(ctx, s.name, s.prefix+name, minio.GetObjectOptions{VersionID: s.version})
	if err != nil {
		return nil, "", s.failed(ctx, "read", name, err)
	}
	defer body.Close()
	b, err = readAll(keepaliveReader{body, moved}, bytesMax, info.Size)
	return b, info.ETag, s.failed(ctx, "read", name, err)
}

func (s *bucket) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	return s.list(ctx, dir, after, func(o Object) error {
		if strings.Contains(o.Name, "/") {
			return nil
		}
		return visit(o)
	})
}

// Dirs implements Store.
func (s *bucket) Dirs(ctx context.Context, dir string) (list []string, err error) {
	err = s.list(ctx, dir, "", func(o Object) error {
		if name, ok := strings.CutSuffix(o.Name, "/"); ok {
			list = append(list, name)
		}
		return nil
	})
	return list, err
}

// list visits objects and directories. Directory names end with a slash.
func (s *bucket) list(ctx context.Context, dir, after string, visit func(Object) error) error {
	prefix := s.prefix + dir + "/"
	o := minio.ListObjectsOptions{Prefix: prefix}
	if after != "" {
		o.StartAfter = prefix + after
	}
	return s.listPages(ctx, "list", dir, o, func(o minio.ObjectInfo) error {
		if name := strings.TrimPrefix(o.Key, prefix); name > after {
			return visit(Object{Name: name, Bytes: o.Size, Time: o.LastModified, Cold: isCold(o.StorageClass)})
		}
		return nil
	})
}

// isCold reports whether the objects of a storage class must be thawed before they can be read. The last two names are
// Alibaba's. GLACIER_IR and Google's ARCHIVE can be read at once.
func isCold(class string) bool {
	return slices.Contains([]string{"GLACIER", "DEEP_ARCHIVE", "ColdArchive", "DeepColdArchive"}, class)
}

func (s *bucket) Delete(ctx context.Context, name string) error {
	if err := s.deleteReceipt(ctx, name); err != nil { // first, because nobody would look for it once the object is gone
		return err
	}
	ctx, _, done := guard(ctx)
	defer done()
	err := s.failed(ctx, "delete", name, s.client.RemoveObject(ctx, s.name, s.prefix+name, minio.RemoveObjectOptions{}))
	if errors.Is(err, ErrMissing) { // Google's store reports a missing object as an error, and Amazon's does not
		return nil
	}
	return err
}

// failed classifies err and adds context, keeping the store's message.
func (s *bucket) failed(ctx context.Context, what, name string, err error) error {
	if err == nil {
		return nil
	}
	if cause := context.Cause(ctx); errors.Is(cause, ErrSilent) {
		return fmt.Errorf("%s %s in %s: %w", what, name, s, cause)
	}
	if lost, ok := errors.AsType[*url.Error](err); ok {
		err := fmt.Errorf("%s does not answer: %w", s, lost.Err)
		if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "dial" {
			return unreached{err}
		}
		return err
	}
	resp := minio.ErrorResponse{}
	if errors.As(err, &resp) && (resp.Code == minio.NoSuchKey || resp.Code == minio.NoSuchVersion) {
		return fmt.Errorf("%s %s: %w", what, name, ErrMissing)
	}
	if resp.Code == "InvalidObjectState" {
		return refusal{fmt.Errorf("%s %s in %s: %w", what, name, s, ErrCold)}
	}
	err = fmt.Errorf("%s %s in %s: %w", what, name, s, err)
	if resp.Region != "" && resp.Region != s.region && (resp.Code == "AuthorizationHeaderMalformed" || resp.Code == "InvalidRegion") {
		err = fmt.Errorf("%w; the store expects another region: add the option region=%s to the url", err, resp.Region)
	}
	if refused(resp.StatusCode) && !slices.Contains(transientCodes, resp.Code) {
		return refusal{err}
	}
	return err
}

// unreached marks a network error as errUnreached.
type unreached struct{ error }

func (u unreached) Unwrap() error        { return u.error }
func (u unreached) Is(target error) bool { return target == errUnreached }

// transientCodes are the 4xx error codes for broken connections and for credentials that are about to be
// rotated.
var transientCodes = []string{"RequestTimeout", "IncompleteBody", "BadDigest", "XAmzContentSHA256Mismatch", "ExpiredToken", "ExpiredTokenException"}

// refused reports whether an HTTP status is a permanent error.
func refused(status int) bool {
	switch status {
	case http.StatusRequestTimeout, http.StatusConflict, http.StatusTooEarly, http.StatusTooManyRequests, 499: // some proxies send 499 for a dropped client
		return false
	}
	return status >= 400 && status < 500
}

// headers is an HTTP transport for the headers to which minio gives no access. It adds an If-Match without quotes to a
// request, passes a response's Retry-After to the retry loop, and notes which product answers.
type headers struct {
	http.RoundTripper
	product *product
}

func (h headers) RoundTrip(r *http.Request) (*http.Response, error) {
	if p, ok := r.Context().Value(pagesKey{}).(*pages); ok {
		return p.request(r, h.send)
	}
	return h.send(heldBack(r))
}

func (h headers) send(r *http.Request) (*http.Response, error) {
	if tag, ok := r.Context().Value(bareTagKey{}).(string); ok {
		r = r.Clone(r.Context())
		r.Header.Set("If-Match", tag)
	}
	answer, err := h.RoundTripper.RoundTrip(r)
	if err == nil {
		h.product.learn(answer.Header)
	}
	if err == nil && answer.StatusCode >= 400 {
		if ask, ok := r.Context().Value(pauseKey{}).(*atomic.Int64); ok {
			ask.Store(int64(retryAfter(answer.Header.Get("Retry-After"), time.Now())))
		}
	}
	return answer, err
}

// retryAfter parses a Retry-After header, which holds seconds or a date.
func retryAfter(text string, now time.Time) time.Duration {
	if n, err := strconv.ParseUint(text, 10, 32); err == nil {
		return time.Duration(n) * time.Second
	}
	if at, err := http.ParseTime(text); err == nil {
		return max(0, at.Sub(now))
	}
	return 0
}
