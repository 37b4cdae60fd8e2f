package objstore

import (
	"context"
	"strings"

	"github.com/minio/minio-go/v7"
)

// Comes from: versions.go. Does: implements Versioned for an S3 bucket. Goes to: the bucket.

// sameBucket returns another Store for the same objects, which shares the connections of s.
func (s *bucket) sameBucket() *bucket {
	return &bucket{client: s.client, name: s.name, prefix: s.prefix, endpoint: s.endpoint, region: s.region, product: s.product, doubtful: s.doubtful}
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
	return s.listPages(ctx, "list the versions of", dir, minio.ListObjectsOptions{Prefix: parent + prefix, WithVersions: true}, func(o minio.ObjectInfo) error {
		object := Object{Name: strings.TrimPrefix(o.Key, parent), Bytes: o.Size, Time: s.product.versionTime(o.VersionID, o.LastModified), Cold: isCold(o.StorageClass)}
		return visit(Version{Object: object, ID: o.VersionID, Deleted: o.IsDeleteMarker, Latest: o.IsLatest, Tag: o.ETag})
	})
}
