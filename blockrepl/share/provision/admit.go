package provision

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: create.go. Does: looks at the volume's state, clients and content, on its master. Goes to: a refusal that
// tells the operator early what a gateway would otherwise find out.

// checkMaster returns a *replica.ElsewhereError unless this server is the master of v.
func (s *Service) checkMaster(ctx context.Context, v *volume.Volume) error {
	if master := v.State().Epoch.Server; master != s.host.ID && !master.IsZero() {
		return &replica.ElsewhereError{Server: master}
	}
	confirmed, err := v.Confirm(ctx)
	if master := confirmed.Epoch.Server; err == nil && master != s.host.ID {
		return &replica.ElsewhereError{Server: master}
	}
	return err
}

// admit returns a refusal if v may not get such a share. formats says that a gateway would make a file system in v.
func admit(ctx context.Context, v *volume.Volume, spec *client.ShareSpec) (formats bool, err error) {
	status, err := v.StatusSoon(ctx)
	switch {
	case err != nil:
		return false, err
	case strings.HasSuffix(v.Name(), client.PartialSuffix):
		return false, fmt.Errorf("%w: volume %s is an unfinished clone, import or restore", replica.ErrRefused, v.Name())
	case status.Config.Shared && spec.Port == 0: // for a share with a port, the CSI driver fences the other writers
		return false, fmt.Errorf("%w: volume %s has the option shared, so nothing would stop a gateway and another client from writing to it at once; clone it to a volume without that option",
			replica.ErrRefused, v.Name())
	case v.Standby() != nil && v.Standby().Successor != nil:
		return false, finding.Errorf("%w: another cluster has taken over volume %s; see `%v`", replica.ErrRefused, v.Name(), finding.Run("status", v.Name()))
	}
	if err := cmp.Or(v.CheckNoStandby(), v.CheckConsistent()); err != nil {
		return false, err
	}
	if err := checkUnused(ctx, v); err != nil {
		return false, err
	}
	content := sharespec.Content{SizeBytes: v.State().Size}
	if spec.Kind == client.ShareNFS {
		if err := readContent(ctx, v, &content); err != nil {
			return false, fmt.Errorf("look for a file system in volume %s: %w", v.Name(), err)
		}
	}
	if err := sharespec.CheckContent(spec, content); err != nil {
		return false, fmt.Errorf("%w: volume %s %w", replica.ErrRefused, v.Name(), err)
	}
	return content.AllZeroes, nil
}

// checkUnused refuses a volume to which a client is attached. The gateway of a removed share does not count. It waits for
// a client that has just lost its connection, because that client may be about to reconnect.
func checkUnused(ctx context.Context, v *volume.Volume) error {
	var names []string
	for _, atOnce := range []bool{true, false} {
		users, err := v.AwaitUsers(ctx, atOnce)
		names = slices.DeleteFunc(users.Names(), func(name string) bool { return strings.HasPrefix(name, client.ShareClientPrefix) })
		if err != nil || len(names) == 0 {
			return err
		}
	}
	return fault.Because(client.CauseInUse, fmt.Errorf("%w: clients are attached to volume %s: %s; unmount and detach there, because a gateway must be the volume's only client",
		replica.ErrRefused, v.Name(), units.Some(names, namesListedMax)))
}

// readContent finds out whether v has a file system, or is all zeroes.
func readContent(ctx context.Context, v *volume.Volume, content *sharespec.Content) error {
	conn, err := v.Connect(ctx, volume.ClientInfo{Addr: "the master", Identity: client.ShareClientPrefix + "check", ReadOnly: true})
	if err != nil {
		return err
	}
	defer conn.Close() // never fails
	conn.Leave()
	head := make([]byte, min(sharespec.HeadBytes, conn.Size()))
	if err := conn.ReadAt(ctx, head, 0); err != nil {
		return err
	}
	content.FileSystem = sharespec.FileSystemIn(head)
	if content.FileSystem == "" {
		content.AllZeroes, err = conn.IsZero(ctx)
	}
	return err
}
