package client

import (
	"context"
)

// ShareNodesRequest is the body of POST /v1/volumes/{name}/share/nodes. It has one of Add, Remove and RemoveAll.
type ShareNodesRequest struct {
	Add          string `json:"add,omitempty"`           // the node to admit; the first one creates the share
	Remove       string `json:"remove,omitempty"`        // the node to disconnect; the last one removes the share
	RemoveAll    bool   `json:"remove_all,omitempty"`    // disconnect all nodes, and remove the share
	FileSystem   string `json:"file_system,omitempty"`   // for a new share, as in ShareSpec
	Encrypted    bool   `json:"encrypted,omitempty"`     // for a new share, as in ShareSpec
	LeaseSeconds int    `json:"lease_seconds,omitempty"` // for a new share, as in ShareSpec
}

// ShareNodesReport is the response to a ShareNodesRequest.
type ShareNodesReport struct {
	Share   Share `json:"share,omitzero"`    // zero if there was no share to take a node off
	Removed bool  `json:"removed,omitempty"` // the request has removed the share
}

// ChangeShareNodes changes the nodes that may mount a Kubernetes claim.
func (c *Client) ChangeShareNodes(ctx context.Context, volume string, q ShareNodesRequest) (ShareNodesReport, error) {
	return command[ShareNodesReport](ctx, c, volume, "share/nodes", q)
}
