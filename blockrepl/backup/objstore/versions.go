package objstore

import (
	"context"
	"errors"
	"slices"
	"time"
)

// Version is one version of an object, or the marker that a deletion has left.
type Version struct {
	Object
	ID      string
	Deleted bool   // it is a delete marker
	Latest  bool   // no later version of the object exists
	Tag     string // the store's tag for the content, if the listing has it
}

// Versioned is a Store that can show the replaced and deleted versions of its objects.
type Versioned interface {
	Store
	// ListVersions calls visit for each version of the objects directly in dir whose names begin with prefix. It also
	// visits each subdirectory, whose name ends with a slash. Versions of one object with the same Time come newest
	// first; otherwise the order is unspecified, and a version may be visited twice.
	ListVersions(ctx context.Context, dir, prefix string, visit func(Version) error) error
	// AtVersion returns a Store whose Get, GetRange and Load read the version with this ID.
	AtVersion(id string) Store
}

// IsLater reports whether v was stored after other, another version of the same object.
func (v *Version) IsLater(other *Version) bool {
	return v.Time.After(other.Time) || v.Time.Equal(other.Time) && v.Latest
}

// historyMax bounds the versions that histories reads from one directory.
const historyMax = 200_000

// Histories returns the versions of the objects with this prefix, by name and oldest first. It may omit the objects
// after the first historyMax versions.
func Histories(ctx context.Context, s Versioned, dir, prefix string) (map[string][]Version, error) {
	all := map[string][]Version{}
	count := 0
	err := s.ListVersions(ctx, dir, prefix, func(v Version) error {
		count++
		if count > historyMax {
			return ErrEnough
		}
		all[v.Name] = append(all[v.Name], v)
		return nil
	})
	if err != nil && !errors.Is(err, ErrEnough) {
		return nil, err
	}
	for name, list := range all {
		slices.Reverse(list)
		slices.SortStableFunc(list, func(a, b Version) int { return a.Time.Compare(b.Time) })
		list = slices.CompactFunc(list, func(a, b Version) bool { return a.ID == b.ID })
		if i := slices.IndexFunc(list, func(v Version) bool { return v.Latest }); i >= 0 {
			latest := list[i]
			list = append(slices.Delete(list, i, i+1), latest)
		}
		all[name] = list
	}
	return all, nil
}

// DoubtRule is the option doubtful of a bucket's URL.
type DoubtRule string

// The values of DoubtRule.
const (
	RefuseDoubtful DoubtRule = ""
	AcceptDoubtful DoubtRule = "accept"
	IgnoreDoubtful DoubtRule = "ignore"
)

// ErrDoubtful means that a version may or may not have existed at the requested time.
var ErrDoubtful = errors.New("the store cannot tell an extended lock from a backdated forgery")

// Redating is a Store in which the extension of a lock may change the time of a version.
type Redating interface {
	// StoredBetween returns what the store knows of when it received a listed version. earliest is zero if the store
	// has lost that time.
	StoredBetween(ctx context.Context, name string, v Version) (earliest, latest time.Time, err error)
	// tryExtension calls extend, which extends the lock of an object. It fails if StoredBetween would be wrong afterwards.
	tryExtension(ctx context.Context, name string, extend func() error) error
	// LosesTimes reports whether the store is one that needs receipts. It may ask for the listed versions of dir.
	LosesTimes(ctx context.Context, dir string, listed []Version) (bool, error)
	// SentAt returns when the upload of a version began according to its writer, or zero.
	SentAt(ctx context.Context, name string, v Version) (time.Time, error)
	// RuleForDoubt says what to do with a doubtful version.
	RuleForDoubt() DoubtRule
}

// SignatureSkewMax is how far the clocks of a server and a store can differ before the store refuses all requests.
const SignatureSkewMax = 15 * time.Minute
