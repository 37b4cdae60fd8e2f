package client

import "context"

// FenceRequest is the body of POST /v1/volumes/{name}/fence, which any server accepts.
type FenceRequest struct {
	Client string `json:"client"`
	// Token becomes the client's highest token, unless that is higher already. With 0 the request changes nothing.
	Token uint64 `json:"token,omitempty"`
}

// FenceReport is the response to a FenceRequest. It reflects every write and fence that completed before.
type FenceReport struct {
	Volume string `json:"volume"`
	Token  uint64 `json:"token"` // the client's highest; 0 if it has never written
}

// Fence raises a client's token without writing to the volume. Once it returns, no connection of that client with
// a lower token can write, not even one that is frozen in the middle of a request. An orchestrator thus moves a
// volume away from a host that it cannot reach. On a volume that is not shared, raising a token also closes the
// connections of the holder.
func (c *Client) Fence(ctx context.Context, volume string, q FenceRequest) (FenceReport, error) {
	return command[FenceReport](ctx, c, volume, "fence", q)
}
