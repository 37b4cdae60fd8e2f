package main

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Orchestrators store the ids for good, and volumes carry the names, so these forms never change.
//
//	                name on the servers     id
//	volume          csi-NAME                its UUID, which survives a rename and is never reused
//	  in a project  PREFIXcsi-NAME          the same
//	snapshot        csi-NAME                UUID@SNAPSHOT@NUMBER
//	group snapshot  csig-NAME.MEMBERS       the same as the name; MEMBERS is a hash of the volumes' ids
//	node                                    SERVER/NAME
const (
	ownPrefix   = "csi-" // keeps a claim from adopting a volume that an operator made
	groupPrefix = "csig-"
	clonePrefix = "csiclone-" // starts the name of the temporary snapshot from which a volume is cloned

	nameMax       = 64 // see client.ValidName
	digestLength  = 24
	membersLength = 8
)

var (
	unusual  = regexp.MustCompile(`[^a-zA-Z0-9-]`)
	volumeID = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
)

// fit maps any name to one of at most limit characters that the servers accept. The names that Kubernetes generates
// stay as they are. Any other name is changed to end in "_" and a hash, so that no two names map to the same result.
func fit(name string, limit int) string {
	plain := unusual.ReplaceAllString(name, "-")
	if plain == name && len(name) <= limit {
		return name
	}
	return plain[:min(len(plain), limit-digestLength-1)] + "_" + digest(name, digestLength)
}

func digest(text string, length int) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(text)))[:length]
}

func volumeName(name string) string { return prefixedName("", name) }

// prefixedName is volumeName with the prefix of a project, which has at most projectPrefixMax bytes.
func prefixedName(prefix, name string) string {
	return prefix + ownPrefix + fit(name, nameMax-len(prefix)-len(ownPrefix)-len(client.PartialSuffix))
}

// projectVolume matches the results of prefixedName, but not a name such as shop-iscsi-1.
var projectVolume = regexp.MustCompile(`[-._]csi-|csi-(pvc-|restored-|.*_[0-9a-f]{24}$)`)

// ownVolume reports whether the driver has created and finished the volume of that name and project.
func ownVolume(name, project string) bool {
	return (strings.HasPrefix(name, ownPrefix) || project != "" && projectVolume.MatchString(name)) && !strings.HasSuffix(name, client.PartialSuffix)
}

func snapshotName(name string) string { return ownPrefix + fit(name, nameMax-len(ownPrefix)) }

// ownSnapshot reports whether name is that of a snapshot or group snapshot that was taken through CSI.
func ownSnapshot(name string) bool {
	return strings.HasPrefix(name, ownPrefix) || strings.HasPrefix(name, groupPrefix)
}

func cloneSnapshot(volume string) string { return clonePrefix + digest(volume, digestLength) }

// groupStem returns the prefix of the snapshot names of a group snapshot with this CSI name. The prefix does not depend
// on the group's volumes.
func groupStem(name string) string {
	return groupPrefix + fit(name, nameMax-len(groupPrefix)-1-membersLength) + "."
}

// groupMembers returns the hash of the volumes' ids with which the name of their group snapshot ends.
func groupMembers(volumes []string) string {
	return digest(strings.Join(slices.Sorted(slices.Values(volumes)), ","), membersLength)
}

// snapshotID identifies a snapshot. seq, the snapshot's record number, distinguishes it from a later snapshot of the
// same name. It is 0 in an id that an operator wrote without a number.
type snapshotID struct {
	volume, name string
	seq          uint64
}

func (s snapshotID) String() string { return fmt.Sprintf("%s@%s@%d", s.volume, s.name, s.seq) }

func (s snapshotID) matches(b client.Snapshot) bool {
	return b.Name == s.name && (s.seq == 0 || s.seq == b.Seq)
}

// parseSnapshotID returns NotFound for a malformed id, since no snapshot has it.
func parseSnapshotID(text string) (s snapshotID, err error) {
	volume, rest, _ := strings.Cut(text, "@")
	name, seq, numbered := strings.Cut(rest, "@")
	s = snapshotID{volume: volume, name: name}
	if numbered {
		s.seq, err = strconv.ParseUint(seq, 10, 64)
	}
	if err != nil || !volumeID.MatchString(volume) || !client.ValidSnapshot(name) {
		return s, status.Errorf(codes.NotFound, "no snapshot has the id %q: want UUID@SNAPSHOT", text)
	}
	return s, nil
}

// nodeID returns the id of a node, in which the controller can find the node's server.
func nodeID(server, node string) string { return server + "/" + fit(node, nameMax) }

// tokenPrefix begins each pagination token that the function page returns.
const tokenPrefix = "after:"

// page returns at most limit items (0: all) that follow a token, in the order of their ids, and the next token. A
// token names the last id, so it stays valid when items come and go.
func page[T any](items []T, id func(T) string, token string, limit int32) ([]T, string, error) {
	last, ok := strings.CutPrefix(token, tokenPrefix)
	switch {
	case limit < 0:
		return nil, "", invalid("max_entries is negative")
	case token != "" && !ok:
		return nil, "", status.Errorf(codes.Aborted, "starting_token %q is not from this driver; list from the beginning", token)
	}
	items = slices.DeleteFunc(items, func(item T) bool { return id(item) <= last })
	slices.SortFunc(items, func(a, b T) int { return strings.Compare(id(a), id(b)) })
	if limit == 0 || len(items) <= int(limit) {
		return items, "", nil
	}
	return items[:limit], tokenPrefix + id(items[limit-1]), nil
}
