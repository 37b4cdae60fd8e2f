package client

import (
	"errors"
	"fmt"
	"time"
)

// ArchiveLock says how object lock protects a volume's backups from deletion.
type ArchiveLock struct {
	Mode    string `json:"mode"`    // compliance or governance: the weakest mode that the objects have; "" while Until is zero
	Seconds int64  `json:"seconds"` // the setting lock: every moment stays restorable for at least this long
	// Until is when the lock on the newest state and the named snapshots ends, unless it is extended. It is zero until
	// the server has checked the lock, and while objects lack it.
	Until time.Time `json:"until,omitzero"`
	// Requests counts the requests with which this server has extended the lock since it started.
	Requests uint64 `json:"requests"`
	// Problem says why the lock is missing or about to lapse, or is "".
	Problem string `json:"problem,omitempty"`
}

// Unprotected returns why the backups lack the object lock that the settings ask for, or "".
func (a *ArchiveStatus) Unprotected() string {
	if a.Lock == nil {
		return ""
	}
	return a.Lock.Problem
}

// ParseAsOf parses the time as of which a bucket is read: a time such as 2026-01-31T15:04, or an age such as -2h.
func ParseAsOf(text string, now time.Time) (time.Time, error) {
	moment, err := ParseMoment(text, now)
	if errors.Is(err, ErrUnclearTime) {
		return time.Time{}, err
	}
	if err != nil || moment.Time.Unix() <= 0 {
		return time.Time{}, fmt.Errorf("as of %q: want a time such as 2026-01-31T15:04, or how long ago, such as -2h", text)
	}
	return moment.Time.UTC(), nil
}
