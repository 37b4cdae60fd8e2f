package client

import (
	"context"
	"net/url"
	"strconv"
)

// OfferPath is the route that computes an Offer.
const OfferPath = "/v1/offer"

// OfferRequest holds the placement options of new volumes, as CreateRequest does.
type OfferRequest struct {
	Copies int
	Tags   []string
	Apart  string
}

// Offer returns the space that the disks have for new volumes, whatever the quotas. An operator may ask for it, although
// an operator's status shows no disks.
func (c *Client) Offer(ctx context.Context, q OfferRequest) (Offer, error) {
	query := url.Values{"copies": {strconv.Itoa(q.Copies)}, "tag": q.Tags, "apart": {q.Apart}}
	return get[Offer](ctx, c, OfferPath+"?"+query.Encode())
}
