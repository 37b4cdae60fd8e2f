package client

import (
	"context"
	"net/url"
)

// VolumeJob is a clone or a rollback that a server runs in the background. A job that has failed is an error, and never
// a VolumeJob.
type VolumeJob struct {
	ID       string          `json:"id"`                 // for GET /v1/jobs/{id}, which any server answers
	Done     bool            `json:"done"`               // the job has succeeded; otherwise it is running
	Work     *WorkStatus     `json:"work,omitempty"`     // the progress of a running clone
	Clone    *CloneReport    `json:"clone,omitempty"`    // the result of a clone that is done
	Rollback *RollbackReport `json:"rollback,omitempty"` // the result of a rollback that is done
}

// StartClone is like Clone, but returns within seconds. The clone continues after ctx has ended.
func (c *Client) StartClone(ctx context.Context, volume string, q CloneRequest) (VolumeJob, error) {
	return command[VolumeJob](ctx, c, volume, "clones", q)
}

// StartRollback is like Rollback, but returns within seconds.
func (c *Client) StartRollback(ctx context.Context, volume string, q RollbackRequest) (VolumeJob, error) {
	return command[VolumeJob](ctx, c, volume, "rollbacks", q)
}

// VolumeJob returns a job that is running or done, or the error with which it has failed.
func (c *Client) VolumeJob(ctx context.Context, id string) (VolumeJob, error) {
	return get[VolumeJob](ctx, c, "/v1/jobs/"+url.PathEscape(id))
}
