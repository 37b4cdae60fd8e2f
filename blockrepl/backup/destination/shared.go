package destination

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: service.go. Does: tests that the archive's directory on this host is the one that the other servers use.
// The command's trial cannot do so for a server that was away, or joins later. Without its mount, such a server would
// back up into an empty directory on its own disk.

// sharesRoute asks a server whether it finds the object that the caller has stored in the archive.
var sharesRoute = relay.Route[tryRequest, bool]{Path: "/peer/archive/setting/shares", Plain: true}

func (s *Service) serveShares(ctx context.Context, q tryRequest) (bool, error) {
	if s.Table() != nil {
		return false, errors.New("this server uses a table of its own, so it need not mount the directory")
	}
	o, err := Open(&q.Setting, s.open)
	if err != nil {
		return false, err
	}
	err = objstore.JoinTrial(ctx, o.Store, q.Dir, s.host.ID.String())
	if errors.Is(err, objstore.ErrNotShared) {
		return false, nil
	}
	return true, err
}

// needsSharingTest reports whether this server backs up into a directory that no other server has confirmed yet.
func (s *Service) needsSharingTest(st *state) bool {
	return !st.shared && strings.HasPrefix(st.setting.Address, "file:") && !s.host.Door && s.Table() == nil
}

// testSharing asks the linked servers in turn, until one finds an object that this server has stored. It returns an
// error if some answer and none finds the object. If none answers, shared is false without an error.
func (s *Service) testSharing(ctx context.Context, st *state) (shared bool, err error) {
	peers := s.directory.View().Peers().Where(func(seen directory.Seen) bool { return seen.Linked() && !seen.Door })
	if len(peers) == 0 {
		return false, nil
	}
	var lacking []record.ServerID
	// A store that fails proves nothing about sharing, and the backups report such a failure themselves.
	_ = objstore.TryShared(ctx, st.options.Store, roster.Strings(peers), func(dir string) error {
		for _, id := range peers {
			found, err := sharesRoute.Call(ctx, s.host.Relay, id, tryRequest{*st.setting, dir})
			if err == nil && found {
				shared = true
				break
			}
			if err == nil {
				lacking = append(lacking, id)
			}
		}
		return nil
	})
	if shared || len(lacking) == 0 {
		return shared, nil
	}
	return false, fmt.Errorf("%s is another directory there than on %s; mount the same directory on all servers",
		st.setting.Address, units.Some(roster.Strings(lacking), serversNamed))
}
