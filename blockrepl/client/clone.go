package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
)

// PartialSuffix is appended to the name of a clone until it is complete.
const PartialSuffix = ".partial"

// CloneRequest is the body of POST /v1/volumes/{name}/clone.
type CloneRequest struct {
	At string `json:"at"` // a snapshot or moment; see BookmarkList.Find
	To string `json:"to"` // the new volume's name
	// Servers, Witnesses and Async are as in CreateRequest, and default to those of the source.
	Servers   []string `json:"servers,omitempty"`
	Witnesses []string `json:"witnesses,omitempty"`
	Async     []string `json:"async,omitempty"`
	Force     bool     `json:"force,omitempty"` // as in CreateRequest
	// IgnoreSpace and NoMajority each override one of the checks that Force does. Servers of 0.3.0 reject them.
	IgnoreSpace bool `json:"ignore_space,omitempty"`
	NoMajority  bool `json:"no_majority,omitempty"`
	// Copies, Tags and Apart have the servers chosen again, as in CreateRequest. Those left out are the source's.
	Copies int      `json:"copies,omitempty"`
	Tags   []string `json:"tags,omitempty"`
	Apart  string   `json:"apart,omitempty"`
	// Local is set by the server that runs the clone, if the source's servers may copy it locally.
	Local bool `json:"local,omitempty"`
	// HistorySeconds is as in CreateRequest; nil selects the source's.
	HistorySeconds *int64 `json:"history_seconds,omitempty"`
	// Options holds the other options in which the clone differs from its source, named and spelled as in
	// docs/options.md. Servers of 0.3.0 reject it.
	Options map[string]string `json:"options,omitempty"`
	// DryRun runs the checks and changes nothing.
	DryRun bool `json:"dry_run,omitempty"`
}

// CloneReport describes a clone.
type CloneReport struct {
	Volume   string   `json:"volume"`
	Source   string   `json:"source"`
	Bookmark Bookmark `json:"bookmark"`
	// UUID and SourceUUID identify the two volumes.
	UUID       string `json:"uuid,omitempty"`
	SourceUUID string `json:"source_uuid,omitempty"`
	// Partial is the volume's temporary name, or "" once the clone is complete.
	Partial string `json:"partial,omitempty"`
	// Servers are those with a copy.
	Servers []string `json:"servers"`
	// HistorySeconds is the length of the new volume's history; 0 means off.
	HistorySeconds int64 `json:"history_seconds,omitempty"`
	// Warning names a disk that is promised much more than its size, or is "".
	Warning string `json:"warning,omitempty"`
	Degraded
}

// FillRequest is the body of POST /v1/volumes/{name}/fill: copies a part of a clone.
type FillRequest struct {
	Source string `json:"source"`
	Seq    uint64 `json:"seq"` // of the snapshot
	// Servers can read the source at that number.
	Servers []string `json:"servers"`
	Offset  int64    `json:"offset"`
	// Job is set by the server that runs the clone. It names the reservation, which then identifies the source.
	Job string `json:"job,omitempty"`
}

// FillReport answers a FillRequest. All bytes below Next have been copied.
type FillReport struct {
	Next int64 `json:"next"`
}

// CloneError reports an unfinished clone. Repeat Clone to resume it, or remove the volume Partial to abandon it.
type CloneError struct {
	Partial string
	Copied  bool // only the rename failed
	Err     error
}

// Error names the volume and the reason.
func (e *CloneError) Error() string {
	if e.Copied {
		return fmt.Sprintf("all data is copied, but %s cannot be renamed: %v", e.Partial, e.Err)
	}
	return fmt.Sprintf("volume %s is not whole: %v", e.Partial, e.Err)
}

// Unwrap returns the reason.
func (e *CloneError) Unwrap() error { return e.Err }

// CloneUpdate is one line of the answer to POST /v1/volumes/{name}/clone?wait, which runs the whole
// clone. Every line but the last has Work.
type CloneUpdate struct {
	CloneReport
	Work    *WorkStatus   `json:"work,omitempty"`
	Failure *CommandError `json:"failure,omitempty"`
	Copied  bool          `json:"copied,omitempty"` // as in CloneError
}

// Clone creates a volume with the content of a snapshot, and returns when it is ready for use. Until
// then its name is To plus PartialSuffix. progress, if not nil, is called every few seconds.
// Canceling ctx stops the copy. Clone is refused while another one to that name runs, or if the partial volume
// holds other content. The clone need not have the UUID of its partial volume.
func (c *Client) Clone(ctx context.Context, volume string, q CloneRequest, progress func(WorkStatus)) (r CloneReport, err error) {
	request, err := json.Marshal(q)
	if err != nil {
		return r, fmt.Errorf("encode request: %w", err)
	}
	body, err := c.open(ctx, http.MethodPost, volumePath(volume, "clone?wait&replace"), bytes.NewReader(request))
	if err != nil {
		return r, err
	}
	defer body.Close()
	lines := bufio.NewScanner(body) // bounds the length of a line
	for lines.Scan() && lines.Err() == nil {
		var u CloneUpdate
		if err := c.decode("clone", bytes.NewReader(lines.Bytes()), &u); err != nil {
			return r, err
		}
		if e := new(CommandError); json.Unmarshal(lines.Bytes(), e) == nil && e.Text != "" { // from a server of 0.3.0
			return r, &CloneError{q.To + PartialSuffix, false, e}
		}
		r = u.CloneReport
		switch {
		case u.Failure != nil && r.Partial == "": // another volume has that name now
			return r, u.Failure
		case u.Failure != nil:
			return r, &CloneError{r.Partial, u.Copied, u.Failure}
		case u.Work == nil && r.Partial != "":
			return r, &CloneError{r.Partial, false, errors.New("the server is too old to copy it: upgrade the server")}
		case u.Work == nil:
			return r, nil
		case progress != nil:
			progress(*u.Work)
		}
	}
	lost := &NoAnswerError{Addr: c.addr, Command: true, Err: cmp.Or(ctx.Err(), lines.Err(), io.ErrUnexpectedEOF)}
	return r, &CloneError{q.To + PartialSuffix, false, lost}
}
