package web

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// api is the admin API. The pages send it the same requests as the command line does, with the same checks, forwarding
// and logging.
type api struct{ client *client.Client }

// at returns a client whose requests are forwarded to server, or are handled by the page's server if server is "".
func (a api) at(server string) *client.Client {
	c := *a.client
	c.Server = server
	return &c
}

// get decodes the response for a path that has no method in package client.
func (a api) get(ctx context.Context, server, path string, into any) error {
	body, err := a.at(server).Get(ctx, path)
	if err != nil {
		return err
	}
	defer body.Close()
	return json.NewDecoder(body).Decode(into)
}

// direct is an http.RoundTripper that calls a server's admin handler within the process.
type direct struct{ handler http.Handler }

// RoundTrip streams the response, because a clone reports its progress. The handler's goroutine ends with the
// request's context.
func (d direct) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	if r.Body == nil {
		r.Body = http.NoBody
	}
	in, out := io.Pipe()
	w := &pipeWriter{out: out, header: http.Header{}, head: make(chan *http.Response, 1)}
	stop := context.AfterFunc(r.Context(), func() { out.CloseWithError(r.Context().Err()) })
	go func() {
		defer stop()
		defer out.Close()
		defer func() { // as in net/http, a handler's panic must not crash the server and its volumes
			if v := recover(); v != nil {
				http.Error(w, fmt.Sprint("panic: ", v), http.StatusInternalServerError)
			}
		}()
		d.handler.ServeHTTP(w, r)
		w.WriteHeader(http.StatusOK)
	}()
	select {
	case res := <-w.head:
		res.Body = in
		return res, nil
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

// pipeWriter is an unbuffered http.ResponseWriter.
type pipeWriter struct {
	out    io.Writer
	header http.Header
	head   chan *http.Response
	began  bool
}

func (w *pipeWriter) Header() http.Header { return w.header }

func (w *pipeWriter) WriteHeader(status int) {
	if !w.began {
		w.began = true
		w.head <- &http.Response{StatusCode: status, Status: http.StatusText(status), Header: w.header.Clone()}
	}
}

func (w *pipeWriter) Write(p []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.out.Write(p)
}
