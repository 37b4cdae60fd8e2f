package nfs

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// A call of NFS names at most 16 of its user's groups. While a program has groupCache open, nfsd asks that program for
// the groups, and ignores those of the call. The answers come from the host's getent and id, because a Go program without
// cgo would miss the users of LDAP and Active Directory.

const groupCache = "auth.unix.gid" // "UID": the number of the user's groups, and their ids

const (
	// groupsMax keeps an answer within the 32 KiB that the kernel reads. A user's further groups do not count.
	groupsMax = 2048
	// lookUpsMax bounds the look-ups that run at once, and lookUpTimeMax bounds each. The user's requests wait meanwhile.
	lookUpsMax    = 8
	lookUpTimeMax = 20 * time.Second
	// groupsTime is how long nfsd remembers a user's groups. After a failed look-up the user has none for groupsRetryTime.
	groupsTime      = 5 * time.Minute
	groupsRetryTime = 10 * time.Second
)

// serveGroups answers the upcalls about groups until the export ends.
func (s *server) serveGroups() error {
	var lookUps errgroup.Group
	lookUps.SetLimit(lookUpsMax)
	err := s.access.eachUpcall(s.ctx, groupCache, func(upcall string) error {
		uid, err := strconv.ParseUint(strings.TrimSpace(upcall), 10, 32)
		if err == nil {
			lookUps.Go(func() error {
				s.fail(s.answerGroups(uint32(uid)))
				return nil
			})
		}
		return err
	})
	return errors.Join(err, lookUps.Wait())
}

func (s *server) answerGroups(uid uint32) error {
	valid := groupsTime
	groups, err := lookUpGroups(s.ctx, uid)
	if err != nil && s.ctx.Err() == nil {
		valid = groupsRetryTime
		s.log.Warn("cannot look up a user's groups, so that user may be denied access", "uid", uid, "err", err)
	}
	if _, err := s.access.channels[groupCache].WriteString(groupsLine(uid, groups, time.Now().Add(valid))); err != nil {
		return fmt.Errorf("tell nfsd the groups of user %d: %w", uid, err)
	}
	return nil
}

// groupsLine returns the answer to an upcall. The kernel reads each id as a signed number.
func groupsLine(uid uint32, groups []uint32, expiry time.Time) string {
	groups = groups[:min(len(groups), groupsMax)]
	line := fmt.Appendf(nil, "%d %d %d", int32(uid), expiry.Unix(), len(groups))
	for _, gid := range groups {
		line = fmt.Appendf(line, " %d", int32(gid))
	}
	return string(line) + "\n"
}

// lookUpGroups returns no groups for a user that the host does not know.
func lookUpGroups(ctx context.Context, uid uint32) (groups []uint32, err error) {
	const notFound, noGroup = 2, 1<<32 - 1
	ctx, cancel := context.WithTimeout(ctx, lookUpTimeMax)
	defer cancel()
	entry, err := outputOf(ctx, "getent", "passwd", fmt.Sprint(uid))
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == notFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	name, _, _ := strings.Cut(entry, ":")
	list, err := outputOf(ctx, "id", "-G", "--", name)
	if err != nil {
		return nil, err
	}
	for word := range strings.FieldsSeq(list) {
		gid, err := strconv.ParseUint(word, 10, 32)
		if err != nil || gid == noGroup {
			return nil, fmt.Errorf("id -G %s: %.40q is not the number of a group", name, word)
		}
		groups = append(groups, uint32(gid))
	}
	return groups, nil
}

func outputOf(ctx context.Context, program string, arguments ...string) (string, error) {
	var output strings.Builder
	cmd := exec.CommandContext(ctx, program, arguments...)
	cmd.Stdout = &output
	cmd.WaitDelay = time.Second
	err := runChild(cmd)
	return output.String(), err
}
