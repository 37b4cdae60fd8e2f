package loopback

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The kernel records no groups for a TCP socket. The process that holds the socket has groups, but only a server that
// runs as root can inspect that process. So the groups in the host's user database count too.

// nameServiceWait bounds the lookup of a user's groups in a directory service such as LDAP.
const nameServiceWait = 2 * time.Second

// listed reports whether /etc/passwd or /etc/group puts the user into the group.
func listed(uid, gid int) bool {
	u, err := user.LookupId(strconv.Itoa(uid))
	if err != nil {
		return false
	}
	groups, _ := u.GroupIds() // none after an error
	return slices.Contains(groups, strconv.Itoa(gid))
}

// inNameService reports whether a user from LDAP or a similar service is in the group. It runs `id -G`, because a
// program without cgo cannot look such a user up by itself.
func inNameService(ctx context.Context, uid, gid int) bool {
	if _, err := user.LookupId(strconv.Itoa(uid)); err == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, nameServiceWait)
	defer cancel()
	groups, err := exec.CommandContext(ctx, "id", "-G", strconv.Itoa(uid)).Output()
	return err == nil && slices.Contains(strings.Fields(string(groups)), strconv.Itoa(gid))
}

// hasGroup reports whether a process of the socket's owner holds the socket open and runs with the group gid.
func hasGroup(o owner, gid int) bool {
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	socket := fmt.Sprintf("socket:[%d]", o.inode)
	return slices.ContainsFunc(processes, func(dir string) bool {
		status, _ := os.ReadFile(dir + "/status") // empty if the process has ended
		if !runsAs(string(status), o.uid, gid) {
			return false
		}
		files, _ := os.ReadDir(dir + "/fd") // empty if the process has ended
		return slices.ContainsFunc(files, func(f os.DirEntry) bool {
			target, _ := os.Readlink(dir + "/fd/" + f.Name())
			return target == socket
		})
	})
}

// runsAs reports whether the text of /proc/PID/status shows the user and the group. It goes by the real ids,
// because anyone can hand a socket to a set-group-ID program.
func runsAs(status string, uid, gid int) bool {
	var isUser, inGroup bool
	for line := range strings.Lines(status) {
		key, value, _ := strings.Cut(line, ":")
		ids := strings.Fields(value)
		switch key {
		case "Uid":
			isUser = slices.Index(ids, strconv.Itoa(uid)) == 0
		case "Gid":
			inGroup = inGroup || slices.Index(ids, strconv.Itoa(gid)) == 0
		case "Groups":
			inGroup = inGroup || slices.Contains(ids, strconv.Itoa(gid))
		}
	}
	return isUser && inGroup
}
