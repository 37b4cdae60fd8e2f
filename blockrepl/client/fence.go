package client

import "context"

// FenceRequest is the body of POST /v1/volumes/{name}/fence, which any server accepts.
type FenceRequest struct {
	Client string `json:"client"` // required: the client's identity
	// Token raises the client's fencing token to this value, unless the token is higher already. With 0 the request
	// changes nothing.
	Token uint64 `json:"token,omitempty"`
}

// FenceReport is the response to a FenceRequest. It reflects every write and fence that completed before.
type FenceReport struct {
	Volume string `json:"volume"` // the volume's name
	Token  uint64 `json:"token"`  // the client's highest token; 0 if it has never written
	// TakenBy names another client that has attached since Token was last used. No connection is then admitted with
	// Token.
	TakenBy string `json:"taken_by,omitempty"`
}

// Fence raises a client's token without writing to the volume. Once it returns, no connection of that client with
// a lower token can write, not even one that is frozen in the middle of a request. An orchestrator thus moves a
// volume away from a host that it cannot reach. On a volume that is not shared, raising a token is a takeover: the
// holder loses the volume, whatever its name. So fence the old client before the new one opens the volume.
func (c *Client) Fence(ctx context.Context, volume string, q FenceRequest) (FenceReport, error) {
	return command[FenceReport](ctx, c, volume, "fence", q)
}

// AdmitRequest is the body of POST /v1/volumes/{name}/admit, which any server accepts.
type AdmitRequest struct {
	Client string `json:"client"`            // required: the client's identity
	DryRun bool   `json:"dry_run,omitempty"` // run the checks, and change nothing
}

// AdmitReport is the response to an AdmitRequest.
type AdmitReport struct {
	Volume    string `json:"volume"`     // the volume's name
	WasBarred bool   `json:"was_barred"` // the client was barred before the request
	Token     uint64 `json:"token"`      // the client's highest token; 0 if it has never used one
}

// Admit lets a client write without a token again, after a takeover or a command has cut it off and barred its name.
// Stop the program that was cut off first, because it would reconnect and resend its old writes.
func (c *Client) Admit(ctx context.Context, volume string, q AdmitRequest) (AdmitReport, error) {
	return command[AdmitReport](ctx, c, volume, "admit", q)
}

// ExpectPath is where a server accepts an ExpectRequest.
const ExpectPath = "/v1/expect"

// ExpectRequest is the body of POST /v1/expect.
type ExpectRequest struct {
	Volume string `json:"volume"` // required: the volume's name
	// Socket, if set, is the path at which the successor will connect. The request is refused unless that is a socket of
	// this server.
	Socket string `json:"socket,omitempty"`
	DryRun bool   `json:"dry_run,omitempty"` // run the checks, and change nothing
}

// ExpectReport is the response to an ExpectRequest.
type ExpectReport struct {
	Volume  string  `json:"volume"`  // the volume's name
	Server  string  `json:"server"`  // the server that expects the successor
	Seconds float64 `json:"seconds"` // how long it does
}

// Expect announces a live migration to the server on the target's host. The next QEMU that opens the volume for writing at
// that server's unix socket may do so beside the volume's holder, and its first write shuts the holder out.
func (c *Client) Expect(ctx context.Context, q ExpectRequest) (ExpectReport, error) {
	return post[ExpectReport](ctx, c, ExpectPath, q)
}

// ReleaseRequest is the body of POST /v1/volumes/{name}/release, which any server accepts.
type ReleaseRequest struct {
	Disconnect bool `json:"disconnect,omitempty"` // release the volume although its client is connected
	DryRun     bool `json:"dry_run,omitempty"`    // run the checks, and change nothing
}

// ReleaseReport is the response to a ReleaseRequest.
type ReleaseReport struct {
	Volume  string   `json:"volume"`            // the volume's name
	Clients []string `json:"clients,omitempty"` // the clients that have lost the volume; none if it was free
}

// Release frees a volume whose client's host is dead. That client never writes again, as after a takeover.
func (c *Client) Release(ctx context.Context, volume string, q ReleaseRequest) (ReleaseReport, error) {
	return command[ReleaseReport](ctx, c, volume, "release", q)
}
