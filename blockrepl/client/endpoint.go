package client

import (
	"context"
	"net/http"
	"net/url"
	"strings"
)

// Endpoint is the method and the path of an operation, such as "POST /v1/volumes/{name}/begin-import". It sends an
// operation for which Client has no method. A GET sends no Request.
type Endpoint[Request, Report any] string

// Via returns a function that sends the operation through c. Its argument volume replaces {name} in the path.
func (e Endpoint[Request, Report]) Via(c *Client) func(ctx context.Context, volume string, q Request) (Report, error) {
	return func(ctx context.Context, volume string, q Request) (Report, error) {
		method, path, _ := strings.Cut(string(e), " ")
		path = strings.Replace(path, "{name}", url.PathEscape(volume), 1)
		if method == http.MethodGet {
			return get[Report](ctx, c, path)
		}
		return send[Report](ctx, c, method, path, q)
	}
}
