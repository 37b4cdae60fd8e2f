package loopback

import (
	"context"
	"fmt"
	"io/fs"
	"net"
	"os/user"
	"strconv"
)

// Rule holds the owner and the mode of the unix socket that a port imitates.
type Rule struct {
	UID, GID int
	Mode     fs.FileMode
}

// The permissions to write, which connecting to a unix socket needs.
const (
	ownerWrites  = 0o200
	groupWrites  = 0o020
	othersWrites = 0o002
)

// admits reports whether a user may connect. It calls member only if the group makes a difference.
func (r Rule) admits(uid int, member func() bool) bool {
	group := r.Mode&groupWrites != 0
	others := r.Mode&othersWrites != 0
	switch {
	case uid == 0:
		return true
	case uid == r.UID:
		return r.Mode&ownerWrites != 0
	case group != others && member():
		return group
	}
	return others
}

// Users describes the users that r admits, such as "root, the user blockrepl and the group blockrepl-clients".
func (r Rule) Users() string {
	owner := r.UID != 0 && r.Mode&ownerWrites != 0
	group := r.Group()
	switch {
	case r.Mode&othersWrites != 0:
		return "every local user"
	case owner && group != "":
		return "root, the user " + userName(r.UID) + " and the group " + group
	case owner:
		return "root and the user " + userName(r.UID)
	case group != "":
		return "root and the group " + group
	}
	return "root"
}

// Group returns the name of the group that r admits, or "".
func (r Rule) Group() string {
	if r.Mode&groupWrites == 0 {
		return ""
	}
	if g, err := user.LookupGroupId(strconv.Itoa(r.GID)); err == nil {
		return g.Name
	}
	return strconv.Itoa(r.GID)
}

func userName(uid int) string {
	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		return u.Username
	}
	return strconv.Itoa(uid)
}

// DeniedError refuses a user that the rule does not admit.
type DeniedError struct {
	User string
	Rule Rule
}

func (e *DeniedError) Error() string {
	return fmt.Sprintf("the user %s may not use this port, which admits only %s", e.User, e.Rule.Users())
}

// Check returns nil if conn may be served, a *DeniedError, or the reason why its owner is unknown.
func (r Rule) Check(ctx context.Context, conn net.Conn) error {
	o, admitted, err := r.quickCheck(conn)
	if admitted || err != nil {
		return err
	}
	return r.slowCheck(ctx, o)
}

// quickCheck is the quick part of Check. It admits conn if that needs no slow search for the user's groups. If it neither
// admits conn nor fails, the caller must pass the owner o to slowCheck.
func (r Rule) quickCheck(conn net.Conn) (o owner, admitted bool, err error) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok || r.Mode&0o222 == 0o222 {
		return o, true, nil
	}
	if at, ok := tcp.LocalAddr().(*net.TCPAddr); ok && !at.IP.IsLoopback() {
		return o, true, nil
	}
	if o, err = ownerOf(tcp); err != nil {
		return o, false, fmt.Errorf("the server cannot tell which user has connected: %w", err)
	}
	excludes := r.Mode&groupWrites == 0 // the group is denied, so assume membership until slowCheck has ruled it out
	return o, r.admits(o.uid, func() bool { return excludes || listed(o.uid, r.GID) }), nil
}

// slowCheck is the slow part of Check. It looks for the user's groups in /etc/group, in /proc and in the name service,
// and returns a *DeniedError unless r admits the user.
func (r Rule) slowCheck(ctx context.Context, o owner) error {
	if r.admits(o.uid, func() bool { return listed(o.uid, r.GID) || hasGroup(o, r.GID) || inNameService(ctx, o.uid, r.GID) }) {
		return nil
	}
	return &DeniedError{userName(o.uid), r}
}
