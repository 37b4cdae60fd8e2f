package client

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

// PostAsGateway sends a request to one of the routes that only the gateways of shares use, and decodes the response into
// answer. It is meant for package gateway: these routes may change from release to release.
func (c *Client) PostAsGateway(ctx context.Context, path string, request, answer any) error {
	text, err := json.Marshal(request)
	if err != nil {
		return fmt.Errorf("encode request: %w", err)
	}
	body, err := c.open(ctx, http.MethodPost, path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	defer body.Close()
	return c.decode(path, body, answer)
}
