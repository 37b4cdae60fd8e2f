package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
)

// RestoreBackupRequest restores one volume while its sender waits. Programs should prefer a RestoreJobRequest, whose
// work outlives the connection.
type RestoreBackupRequest struct {
	ArchivePlace
	Source string `json:"source,omitempty"` // the name or UUID in the archive; "" means the volume's name
	At     string `json:"at,omitempty"`     // as FromArchiveRequest.To
	// Options replace those of the backup. They are spelled as in ArchiveVolume.
	Options     map[string]string `json:"options,omitempty"`
	AcceptLoss  bool              `json:"accept_loss,omitempty"`  // restore a volume whose description is damaged, without its options, or a backup that was found wrong
	IgnoreSpace bool              `json:"ignore_space,omitempty"` // proceed although a server lacks the space for the estimated data
	DryRun      bool              `json:"dry_run,omitempty"`      // plan the restore, and change nothing
}

// RestoreBackupReport is the output of `blockrepl backup restore VOLUME --json`.
type RestoreBackupReport struct {
	FromArchiveReport
	Notes []string `json:"notes,omitempty"` // archived options that were not applied, and writes that the backup lacks
}

// RestoreUpdate is one line of the answer to a RestoreBackupRequest. Only the last line has Report or Failure.
type RestoreUpdate struct {
	Remark  string               `json:"remark,omitempty"`  // a step that was taken
	Warning string               `json:"warning,omitempty"` // for the operator
	Filling string               `json:"filling,omitempty"` // the volume that is written from now on
	Server  string               `json:"server,omitempty"`  // with Filling: the server that reads the archive
	Filled  bool                 `json:"filled,omitempty"`  // the volume has its content, so an interruption no longer stops the restore
	Report  *RestoreBackupReport `json:"report,omitempty"`  // what was restored, or would be
	Failure *CommandError        `json:"failure,omitempty"` // why the restore has failed
}

// RestoreBackup restores one volume, and creates it if it does not exist. The restore stops if ctx ends. seen gets each
// update but the last. A dry run returns both a report and an error if lost servers would block the restore.
func (c *Client) RestoreBackup(ctx context.Context, volume string, q RestoreBackupRequest, seen func(RestoreUpdate)) (*RestoreBackupReport, error) {
	request, err := json.Marshal(q)
	if err != nil {
		return nil, fmt.Errorf("encode request: %w", err)
	}
	body, err := c.open(ctx, http.MethodPost, volumePath(volume, "restore-backup"), bytes.NewReader(request))
	if err != nil {
		return nil, err
	}
	defer body.Close()
	lines := json.NewDecoder(io.LimitReader(body, answerMax))
	for {
		var u RestoreUpdate
		err := lines.Decode(&u)
		switch {
		case err != nil:
			return nil, &NoAnswerError{Addr: c.addr, Command: true, Err: cmp.Or(ctx.Err(), err)}
		case u.Failure != nil:
			return u.Report, u.Failure
		case u.Report != nil:
			return u.Report, nil
		}
		seen(u)
	}
}
