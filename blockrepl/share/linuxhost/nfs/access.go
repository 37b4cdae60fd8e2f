package nfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// nfsd keeps three caches about who may use what. For an entry that it lacks, it sends a line through the cache's channel.
// The answer repeats the line's key, and adds the time when the entry expires and its value. An answer without a value is
// a refusal. The kernel's Documentation/filesystems/nfs/rpc-cache.rst describes this.
const (
	addressCache = "auth.unix.ip" // "nfsd ADDRESS": the name of the client's group
	handleCache  = "nfsd.fh"      // "GROUP TYPE FSID": the path of the export that a file handle belongs to
	exportCache  = "nfsd.export"  // "GROUP PATH": the export's options
)

// The flags of an export, from the kernel's header linux/nfsd/export.h. Without a flag for it, an export is synchronous.
const (
	exportReadOnly       = 0x1
	exportAnyPort        = 0x2
	exportRootSquash     = 0x4
	exportAllSquash      = 0x8
	exportNoSubtreeCheck = 0x400
)

const nobody = 65534

// accessSeparator joins a group's name to the sharespec.Access of its clients. So a request that has got its group just before
// a change of the rules still finds its export.
const accessSeparator = "="

// rules says who may use a share, and how.
type rules struct {
	serial     string
	path       string
	allow      []netip.Prefix
	networks   []sharespec.Rule
	rootSquash bool
	relayed    bool // the clients come through the relay for a share with a port, which has admitted them
}

func rulesOf(dir shareDir, share gateway.Share) (rules, error) {
	networks, err := sharespec.RulesOf(&share.ShareSpec)
	return rules{
		serial: strings.ToLower(share.Serial), path: dir.volume(), allow: slices.Clone(share.Allow),
		rootSquash: share.RootSquash, relayed: !share.Address.IsValid(), networks: networks,
	}, err
}

// answer returns the line that answers an upcall of a cache.
func (r rules) answer(cache, upcall string, now time.Time) string {
	key := strings.Fields(upcall)
	value := ""
	switch {
	case cache == addressCache && len(key) == 2:
		value = r.groupOf(key[1])
	case cache == handleCache && len(key) == 3 && r.isOwnHandle(key[1], key[2]):
		value = escape(r.path)
	case cache == exportCache && len(key) == 2 && key[1] == escape(r.path):
		value = r.optionsOf(key[0])
	}
	if value == "" {
		return fmt.Sprintf("%s %d \n", strings.Join(key, " "), now.Add(refusalTime).Unix())
	}
	return fmt.Sprintf("%s %d %s\n", strings.Join(key, " "), now.Add(grantTime).Unix(), value)
}

// groupOf returns the group of the client with an address, or "" if that client is refused.
func (r rules) groupOf(text string) string {
	address, err := netip.ParseAddr(text)
	if err != nil || !r.admits(address) {
		return ""
	}
	if given := sharespec.AccessOf(r.networks, address.Unmap()); given != (sharespec.Access{}) {
		return serverName(r.serial) + accessSeparator + given.String()
	}
	return serverName(r.serial)
}

// optionsOf returns the options of the export for a group, or "" if it is no result of groupOf.
func (r rules) optionsOf(group string) string {
	_, text, _ := strings.Cut(group, accessSeparator)
	given, err := sharespec.ParseAccess(cmp.Or(text, "rw"))
	if err != nil {
		return ""
	}
	if !given.OneUser {
		given.UID = nobody
		given.GID = nobody
	}
	return fmt.Sprintf(`%d %d %d 0 uuid \x%s`, r.flags(given), int32(given.UID), int32(given.GID), r.serial) // the kernel reads signed ids
}

func (r rules) admits(address netip.Addr) bool {
	if r.relayed || address == renewalAddress.Addr() {
		return address.IsLoopback()
	}
	return slices.ContainsFunc(r.allow, func(p netip.Prefix) bool { return p.Contains(address.Unmap()) })
}

// isOwnHandle accepts the number 0, by which nfsd looks for the root that clients mount, and the UUID that the share's file
// handles hold. So a handle of another share is stale here, even if that share is a clone with the same files.
func (r rules) isOwnHandle(kind, fsid string) bool {
	const byNumber, byUUID = "1", "6"
	return kind == byNumber && fsid == `\x00000000` || kind == byUUID && fsid == `\x`+r.serial
}

func (r rules) flags(given sharespec.Access) int {
	flags := exportNoSubtreeCheck
	if r.rootSquash {
		flags |= exportRootSquash
	}
	if given.ReadOnly {
		flags |= exportReadOnly
	}
	if given.OneUser {
		flags |= exportAllSquash
	}
	if r.relayed || given.AnyPort {
		flags |= exportAnyPort
	}
	return flags
}

// escape writes a word as the kernel does.
var escape = strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace

// access answers the upcalls of the three caches.
type access struct {
	dir      shareDir
	channels map[string]*os.File // by cache

	mu      sync.Mutex // held while an answer is written, so that no answer by earlier rules follows a flush
	rules   rules
	holding bool // upcalls about addresses stay unanswered
	// While suspended is set, the upcalls about the addresses of clients are collected in waiting.
	suspended bool
	waiting   []string
}

func openAccess(dir shareDir, share gateway.Share) (*access, error) {
	r, err := rulesOf(dir, share)
	if err != nil {
		return nil, err
	}
	caches := []string{addressCache, handleCache, exportCache}
	if share.LookUpGroups { // only a new export can turn it off, because nfsd awaits answers for 30 seconds after a close
		caches = append(caches, groupCache)
	}
	return openCaches(dir, r, caches...)
}

func openCaches(dir shareDir, r rules, caches ...string) (*access, error) {
	a := &access{dir: dir, rules: r, channels: map[string]*os.File{}}
	err := inNamespace(dir, func() error {
		for _, cache := range caches {
			channel, err := os.OpenFile(cacheFile(cache, "channel"), os.O_RDWR, 0)
			if err != nil {
				return err
			}
			a.channels[cache] = channel
		}
		return nil
	})
	if err != nil {
		a.close()
		return nil, err
	}
	return a, nil
}

// cacheFile returns a path that is valid inside inNamespace.
func cacheFile(cache, name string) string { return "/proc/thread-self/net/rpc/" + cache + "/" + name }

func (a *access) close() {
	for _, channel := range a.channels {
		channel.Close()
	}
}

// serve answers the upcalls of one cache until ctx ends.
func (a *access) serve(ctx context.Context, cache string) error {
	return a.eachUpcall(ctx, cache, func(upcall string) error { return a.respond(cache, upcall) })
}

func (a *access) eachUpcall(ctx context.Context, cache string, handle func(upcall string) error) error {
	channel := a.channels[cache]
	defer context.AfterFunc(ctx, func() { _ = channel.SetReadDeadline(time.Now()) })()
	line := make([]byte, os.Getpagesize())
	for {
		n, err := readUpcall(channel, line)
		if err == nil {
			err = handle(string(line[:n]))
		}
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("answer nfsd's cache %s: %w", cache, err)
		}
	}
}

func (a *access) respond(cache, upcall string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.respondLocked(cache, upcall)
}

func (a *access) respondLocked(cache, upcall string) error {
	if a.holding && cache == addressCache {
		return nil
	}
	isOwn := slices.Contains(strings.Fields(upcall), renewalAddress.Addr().String())
	if a.suspended && cache == addressCache && !isOwn && len(a.waiting) < suspendedMax {
		a.waiting = append(a.waiting, upcall)
		return nil
	}
	_, err := a.channels[cache].WriteString(a.rules.answer(cache, upcall, time.Now()))
	if a.rules.isAboutRemovedMount(cache, upcall, err) {
		return nil
	}
	return err
}

// isAboutRemovedMount reports whether nfsd has rejected an answer only because the upcall is about a mount that somebody has
// made below the volume, and has removed since. If nfsd cannot find the volume's own path, all clients hang.
func (r rules) isAboutRemovedMount(cache, upcall string, err error) bool {
	key := strings.Fields(upcall)
	if !errors.Is(err, os.ErrNotExist) || cache != exportCache || len(key) != 2 {
		return false
	}
	return strings.TrimSuffix(key[1], escape(" (deleted)")) != escape(r.path)
}

// update applies new rules. nfsd asks again for what it needs, and holds a request only until it has the answer.
func (a *access) update(share gateway.Share) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	r, err := rulesOf(a.dir, share)
	if err != nil {
		return err
	}
	if slices.Equal(r.networks, a.rules.networks) && slices.Equal(r.allow, a.rules.allow) && r.rootSquash == a.rules.rootSquash {
		return nil
	}
	if err := a.flushLocked(addressCache, exportCache); err != nil {
		return err
	}
	a.rules = r
	return nil
}

// holdRequests makes each new request wait before nfsd executes any of it. That lasts until the export ends.
func (a *access) holdRequests() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.holding = true
	return a.flushLocked(addressCache)
}

// suspend makes the clients' new requests wait, or lets them continue. The gateway's own renewals always pass.
func (a *access) suspend(suspended bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if suspended == a.suspended {
		return nil
	}
	a.suspended = suspended
	if suspended {
		return a.flushLocked(addressCache)
	}
	for _, upcall := range a.waiting {
		if err := a.respondLocked(addressCache, upcall); err != nil {
			return fmt.Errorf("resume the clients' requests: %w", err)
		}
	}
	a.waiting = nil
	return nil
}

func (a *access) flushLocked(caches ...string) error {
	return inNamespace(a.dir, func() error {
		for _, cache := range caches {
			if err := writeValue(cacheFile(cache, "flush"), fmt.Sprint(time.Now().Unix())); err != nil {
				return err
			}
		}
		return nil
	})
}

// refuseAll refuses every address that nfsd asks about, until ctx ends.
func refuseAll(ctx context.Context, dir shareDir) error {
	a, err := openCaches(dir, rules{}, addressCache)
	if err != nil {
		return err
	}
	defer a.close()
	return a.serve(ctx, addressCache)
}
