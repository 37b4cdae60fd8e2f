package nfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
)

// Linux stops all buffered writes while the host has more dirty pages than vm.dirty_ratio allows. An NFS client on the
// gateway's own host can fill that limit with pages that only nfsd can clean, and nfsd would then wait for those same pages.
//
// nfsd exempts itself for connections through loopback, and so for all clients of a share with a port. For a share with an
// address, this file gives the volume's device a limit of its own. Linux allows that from 6.2 on. On an older kernel nfsd
// becomes very slow, so the gateway offers the share to the other gateways.
//
// Rejected: a syncfs in a loop, because a writer that is stopped passes only one page for each writeback.

// deviceSetting is a file in the device's directory "bdi" in /sys, and a value for that file.
type deviceSetting struct{ name, value string }

var (
	// ownLimit makes the kernel count only the device's own dirty pages, against the device's fraction of the host's limit.
	ownLimit = deviceSetting{"strict_limit", "1"}
	// onePercent is a minimum for that fraction. The fraction follows the device's recent writes, so without a minimum the
	// first writes after a quiet time would be slow.
	onePercent = deviceSetting{"min_ratio", "1"}
	// eagerWriteback makes the kernel write all of the device's pages when the host has too many. That lets a stopped writer
	// pass one more page.
	eagerWriteback = deviceSetting{"max_ratio", "0"}
)

var errThrottled = errors.New("the host is at its limit of dirty pages, so the kernel stops the share's writes")

// exemptFromThrottling reports whether nfsd is now safe from the dirty pages of others. restoreThrottling undoes its changes.
func (s *server) exemptFromThrottling() (exempt bool) {
	if !s.request.Share.Address.IsValid() {
		return true
	}
	err := s.changeDevice(ownLimit)
	exempt = err == nil
	switch {
	case exempt && reservedPercent() < reservedPercentMax:
		err = s.changeDevice(onePercent)
	case errors.Is(err, fs.ErrNotExist):
		err = s.changeDevice(eagerWriteback)
	}
	notice.While(s.log, err != nil, "cannot separate the share from the host's limit of dirty pages", "err", err)
	return exempt
}

// reservedPercent adds up the minimums of all the host's devices.
func reservedPercent() (sum int) {
	paths, _ := filepath.Glob("/sys/class/bdi/*/" + onePercent.name) // the pattern is valid
	for _, path := range paths {
		text, _ := os.ReadFile(path) // a device that has gone reserves nothing
		percent, _ := strconv.Atoi(strings.TrimSpace(string(text)))
		sum += percent
	}
	return sum
}

// changeDevice first notes the setting's value in the share's directory, because the device outlives the share.
func (s *server) changeDevice(setting deviceSetting) error {
	path := filepath.Join(s.volume.sysDir, "bdi", setting.name)
	was, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := os.Symlink(path+"="+strings.TrimSpace(string(was)), s.dir.was(setting.name)); err != nil {
		return err
	}
	return writeValue(path, setting.value)
}

// restoreThrottling must precede the unmounting of the volume, because another share may get the device after that.
func restoreThrottling(dir shareDir) error {
	for _, setting := range []deviceSetting{ownLimit, onePercent, eagerWriteback} {
		note, err := os.Readlink(dir.was(setting.name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return err
		}
		// An error means that the device is gone, or that the change was refused too. Neither may keep the share from leaving.
		path, was, _ := strings.Cut(note, "=")
		_ = writeValue(path, was)
		if err := removeFile(dir.was(setting.name)); err != nil {
			return err
		}
	}
	return nil
}

// runThrottlingWatch makes Kind.Check fail while the kernel stops nfsd's writes. The master then moves the share, if another
// gateway is ready. The watch runs until the export ends.
func (s *server) runThrottlingWatch() {
	var seen throttling
	for pause(s.ctx, healthInterval) {
		vmstat, _ := os.ReadFile("/proc/vmstat") // without that file the host counts as below its limit
		counters, inFlight := s.volume.activity()
		seen.sample(isAtDirtyLimit(string(vmstat)), counters, inFlight)
		s.throttled.Store(seen.lasts())
		notice.While(s.log, seen.lasts(), fmt.Sprint(errThrottled, "; on this host, mount NFS with the option sync, or use Linux 6.2 or later"))
	}
}

// throttling finds out whether the host's dirty pages hold nfsd back. It does no I/O.
type throttling struct {
	written  string // the device's count of written sectors, at the last sample
	trickles int    // the samples that have found a trickle of writes, since the host has reached its limit
}

// sample takes the result of fileSystem.activity. Writes trickle if the device has had some, and is idle now. A move would not
// help a share without writes, nor one whose device is busy, because the dirty pages may then be that share's own.
func (t *throttling) sample(atLimit bool, counters string, inFlight bool) {
	const writtenField = 6
	before := t.written
	if fields := strings.Fields(counters); len(fields) > writtenField {
		t.written = fields[writtenField]
	}
	switch {
	case !atLimit:
		t.trickles = 0
	case t.written != before && !inFlight:
		t.trickles++
	}
}

func (t *throttling) lasts() bool { return t.trickles >= tricklesMin }

// isAtDirtyLimit reads the text of /proc/vmstat. The kernel holds ordinary heavy writers at about 7/8 of the limit, and slows
// them to nearly nothing just below the limit.
func isAtDirtyLimit(vmstat string) bool {
	pages := map[string]int64{}
	for line := range strings.Lines(vmstat) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		pages[name], _ = strconv.ParseInt(value, 10, 64)
	}
	limit := pages["nr_dirty_threshold"]
	return limit > 0 && pages["nr_dirty"]+pages["nr_writeback"] >= limit-limit/32
}
