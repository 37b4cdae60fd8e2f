package sharespec

import (
	"errors"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Release 0.5.0 drops the fields that it does not know, and would serve the rest of a share: a read-only network as writable,
// or a share that is stopped. But it passes any kind on unchanged. For a kind that it does not know, its gateways release and
// decline the share, and its servers refuse to change or replace it. So wherever such a share is stored, or sent to a
// gateway, its kind is sealed with a suffix.
//
// Rejected: refusing the commands while 0.5.0 runs, because a host may return or be downgraded afterwards.
const (
	newFieldsSuffix = "@0.6"
	stoppedSuffix   = "@stopped"
)

// NeedsRelease060 reports whether release 0.5.0 would serve a share wrongly. sharedVolume says that the share's volume has
// the option shared.
func NeedsRelease060(s *client.ShareSpec, sharedVolume bool) bool {
	return len(s.Rules) > 0 || s.LookUpGroups || s.Lease() != client.ShareLeaseDefault || sharedVolume
}

// Seal gives a spec the kind with which it is stored or sent.
func Seal(s *client.ShareSpec, sharedVolume, stopped bool) {
	if NeedsRelease060(s, sharedVolume) {
		s.Kind += newFieldsSuffix
	}
	if stopped {
		s.Kind += stoppedSuffix
	}
}

// Unseal is the inverse of Seal. A spec from which release 0.5.0 has dropped fields stays sealed, so nobody serves it.
func Unseal(s *client.ShareSpec, sharedVolume bool) (stopped bool) {
	kind, stopped := strings.CutSuffix(string(s.Kind), stoppedSuffix)
	if NeedsRelease060(s, sharedVolume) {
		kind = strings.TrimSuffix(kind, newFieldsSuffix)
	}
	s.Kind = client.ShareKind(kind)
	return stopped
}

// Sealed returns a sealed copy of a share that is archived or dormant. s may be nil.
func Sealed(s *client.Share) *client.Share {
	if s != nil {
		s = new(*s)
		Seal(&s.ShareSpec, false, false)
	}
	return s
}

// CheckUnsealed returns why a share whose kind is still sealed cannot be served.
func CheckUnsealed(kind client.ShareKind) error {
	switch {
	case strings.HasSuffix(string(kind), stoppedSuffix):
		return errors.New("the share is stopped")
	case strings.HasSuffix(string(kind), newFieldsSuffix):
		return errors.New("a server of release 0.5.0 has passed the share on without some of its settings; upgrade the servers")
	}
	return nil
}
