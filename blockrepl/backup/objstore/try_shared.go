package objstore

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
)

// Comes from: a change of the cluster's archive setting. Does: tests that several servers reach the same store, can
// write to it, and have the same key. Goes to: package destination.

// sharedObject is the name of the object that TryShared stores for the other servers.
const sharedObject = "shared"

// ErrNotShared means that two servers find different stores at one address.
var ErrNotShared = errors.New("the two servers do not share that directory or bucket")

// TryShared stores an object in a new directory of the store, and calls visit, which has each of the servers call
// JoinTrial with that directory. Afterwards it deletes what all have stored, as far as the store allows.
func TryShared(ctx context.Context, s Store, servers []string, visit func(dir string) error) error {
	t := &trial{store: s}
	return t.in(ctx, HeartbeatsDir, func(ctx context.Context) error {
		if err := s.Put(ctx, t.name(sharedObject), trialContent, false); err != nil {
			return err
		}
		for _, server := range servers {
			t.name(objectOfServer(server))
		}
		return visit(t.dir)
	})
}

func objectOfServer(server string) string { return "server-" + server }

// JoinTrial reads the object that TryShared has stored in dir through another server, and stores one beside it.
func JoinTrial(ctx context.Context, s Store, dir, server string) error {
	if parent, name := path.Split(dir); parent != HeartbeatsDir+"/" || !strings.HasPrefix(name, "check-") {
		return fmt.Errorf("%.80q is not the directory of a trial", dir)
	}
	t := &trial{store: s, dir: dir}
	_, err := t.expect(ctx, Join(dir, sharedObject), trialContent)
	if errors.Is(err, ErrMissing) {
		return fmt.Errorf("%s lacks an object that another server has just stored there, so %w", s, ErrNotShared)
	}
	if err != nil {
		return err
	}
	own := t.name(objectOfServer(server))
	if err := s.Put(ctx, own, trialContent, false); err != nil {
		return err
	}
	_, err = t.expect(ctx, own, trialContent)
	return err
}

// Reach returns an error unless the store answers a listing. It writes nothing.
func Reach(ctx context.Context, s Store) error {
	_, err := s.Dirs(ctx, HeartbeatsDir)
	return err
}
