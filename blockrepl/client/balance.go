package client

import (
	"context"
)

// Move transfers a volume's mastership from one server to another.
type Move struct {
	Volume string `json:"volume"` // required: the volume's name
	From   string `json:"from"`   // the server that is the master before
	To     string `json:"to"`     // required: the server that is the master afterwards
}

// BalanceRequest is the body of POST /v1/balance, which hands masters over one after another, and stops at the first
// failure. It never takes a volume from a master that does not answer.
type BalanceRequest struct {
	// Move is the only handover to make, such as one from a dry run. Without it, the server spreads all masters evenly.
	Move   *Move `json:"move,omitempty"`
	DryRun bool  `json:"dry_run,omitempty"` // only list the handovers, without checking that they are possible
}

// BalanceReport is the answer to a BalanceRequest.
type BalanceReport struct {
	Moves []Move `json:"moves"` // the handovers that were made, or would be
}

// Balance hands masters over.
func (c *Client) Balance(ctx context.Context, q BalanceRequest) (BalanceReport, error) {
	return post[BalanceReport](ctx, c, "/v1/balance", q)
}

// Move transfers a volume's mastership by a graceful handover, or changes nothing.
func (c *Client) Move(ctx context.Context, m Move) error {
	_, err := c.Balance(ctx, BalanceRequest{Move: &m})
	return err
}
