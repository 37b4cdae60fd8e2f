package daemon

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
)

// Comes from: invitations that are issued, redeemed or expire. Does: persists them in a file that only the
// server's user can read, because it contains private keys. Goes to: the next start.

// open loads the stored invitations. A missing or damaged file yields none.
func (i *invitations) open(data string, now time.Time, log *slog.Logger) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.path = filepath.Join(data, "invitations")
	i.log = log
	var kept []invitation
	text, err := os.ReadFile(i.path) // the file is small: at most invitationsMax requests of bounded size
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err == nil {
		err = json.Unmarshal(text, &kept)
	}
	if err != nil || len(kept) > invitationsMax {
		log.Warn("the invitations from before the restart are lost; invite the new servers again", "err", err)
		return
	}
	for _, k := range kept {
		if k.Ends.After(now.Add(inviteMax)) { // no invitation is valid that long, so a clock was wrong: let it expire now
			k.Ends = now
		}
		i.list = append(i.list, &k)
		i.scheduleExpiryLocked(&k, now)
	}
}

// scheduleExpiryLocked arranges for v's keys to be removed from disk when it expires.
func (i *invitations) scheduleExpiryLocked(v *invitation, now time.Time) {
	if v.Keys == "" || i.path == "" {
		return
	}
	time.AfterFunc(max(0, v.Ends.Sub(now)), func() {
		i.mu.Lock()
		defer i.mu.Unlock()
		if v.Keys == "" { // already redeemed
			return
		}
		v.Keys = ""
		if err := i.saveLocked(); err != nil {
			i.log.Warn("an invitation has ended, but its keys could not be deleted from the disk", "peer", v.Server, "err", err)
		}
	})
}

// saveLocked atomically and durably rewrites the file.
func (i *invitations) saveLocked() error {
	if i.path == "" {
		return nil
	}
	text, err := json.Marshal(i.list)
	if err == nil {
		err = atomicfile.Write(atomicfile.Host{}, i.path, text)
	}
	if err != nil {
		return fmt.Errorf("keep invitations: %w", err)
	}
	return nil
}
