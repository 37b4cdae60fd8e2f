package sharespec

import (
	"errors"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Wherever a share is stored, or sent to a gateway, suffixes seal its kind. One says that the share is stopped. The other
// says that it has settings which release 0.5.0 dropped when it stored a share, so that a copy without them is not served.
// Stored shares have both, and the previous release expects them.
const (
	newFieldsSuffix = "@0.6"
	stoppedSuffix   = "@stopped"
)

// hasNewFields reports whether a share gets newFieldsSuffix. sharedVolume says that its volume has the option shared.
func hasNewFields(s *client.ShareSpec, sharedVolume bool) bool {
	return len(s.Rules) > 0 || s.LookUpGroups || s.Lease() != client.ShareLeaseDefault || sharedVolume
}

// Seal gives a spec the kind with which it is stored or sent.
func Seal(s *client.ShareSpec, sharedVolume, stopped bool) {
	if hasNewFields(s, sharedVolume) {
		s.Kind += newFieldsSuffix
	}
	if stopped {
		s.Kind += stoppedSuffix
	}
}

// Unseal is the inverse of Seal. A spec from which release 0.5.0 has dropped fields stays sealed, so nobody serves it.
func Unseal(s *client.ShareSpec, sharedVolume bool) (stopped bool) {
	kind, stopped := strings.CutSuffix(string(s.Kind), stoppedSuffix)
	if hasNewFields(s, sharedVolume) {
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
		return errors.New("a server of release 0.5.0 has stored the share without some of its settings; start the servers that have the whole share")
	}
	return nil
}
