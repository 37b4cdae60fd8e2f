package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
)

// DefaultAddr is a server's default admin address.
const DefaultAddr = Addr("127.0.0.1:10811")

// answerMax bounds the size of a response, in bytes. The status of the largest cluster must fit: 256,000 volumes with one
// copy, at about 1 KiB each. Journal records are streamed and exempt.
const answerMax = 512 << 20

// Client sends requests to one server's admin address. It is safe for concurrent use.
type Client struct {
	addr Addr
	http *http.Client
	// remote is set if the server is on another host and requires a certificate.
	remote bool
	// Server, if set, is the id of the server to which requests are forwarded.
	Server string
	// UUID, if set, selects the volume of each request that names one. Such a request follows a rename, and never
	// reaches another volume that has taken the name.
	UUID string
	// Passed, if set, is called with the id of another server when a command was forwarded to that server and run
	// there. It is not called for a dry run, or for a request that only reads.
	Passed func(server string)
	// OnBehalfOf is the text for the requests whose context has none from the function [OnBehalfOf].
	OnBehalfOf string
}

// ServerHeader is the response header that names the server which handled a forwarded request.
const ServerHeader = "Blockrepl-Server"

// UUIDParameter is the query parameter that carries Client.UUID on the routes below /v1/volumes/{name}/.
const UUIDParameter = "uuid"

// New returns a Client for the server at addr. It neither connects nor validates the address; see
// [Addr.Check].
func New(addr Addr) *Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, addr.Network(), addr.Target())
	}
	return &Client{addr: addr, http: &http.Client{Transport: &http.Transport{DialContext: dial}}}
}

// NewWithTransport returns a Client that sends its requests through t. addr only names the server in errors.
func NewWithTransport(addr Addr, t http.RoundTripper) *Client {
	return &Client{addr: addr, http: &http.Client{Transport: t}}
}

// ByID returns a copy of c with UUID set. The two share their connections.
func (c *Client) ByID(uuid string) *Client {
	by := *c
	by.UUID = uuid
	return &by
}

// Addr returns the server's address.
func (c *Client) Addr() Addr { return c.addr }

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Get fetches a path that has no method of its own, such as /metrics. The caller closes the body.
func (c *Client) Get(ctx context.Context, path string) (io.ReadCloser, error) {
	return c.open(ctx, http.MethodGet, path, nil)
}

// The codes of a CommandError.
const (
	CodeRefused    = "refused"     // the server cannot, or must not, run the command now; nothing was changed, unless the cause is unclassified
	CodeSplitBrain = "split-brain" // refused until Client.Resolve has chosen a side of the split brain
	CodeNotFound   = "not-found"   // no such volume, record or quarantine
	CodeBadRequest = "bad-request" // the request is invalid
	CodeTimeout    = "timeout"     // the outcome is unknown; the command may still complete
	CodeIncomplete = "incomplete"  // the command failed after it had changed something; the text says what
	CodeDamaged    = "damaged"     // the stored old content, as of a snapshot, is damaged; repeating the request does not help
)

// CommandError is an error returned by a server: the JSON body of every non-2xx response. It need not be a refusal;
// see [OutcomeOf].
type CommandError struct {
	Text string `json:"error"` // one line
	Next string `json:"next"`  // advice for the operator, or ""
	Code string `json:"code"`  // classifies the failure: one of the Code constants; "" if the response is not from a blockrepl server
	// Cause says why the request has failed. It is "" if the server does not know.
	Cause Cause `json:"cause,omitempty"`
	// Needs is the flag that would override the refusal, as in PromoteReport.
	Needs string `json:"needs,omitempty"`
	// Steps has the operations that the error advises, with their arguments. It may lack some that the text names.
	Steps *[]AdviceStep `json:"steps,omitempty"`
	// Loss names what the request would delete, if it is refused because it does not accept that loss.
	Loss string `json:"loss,omitempty"`
	// Overcommitted is set if the request was refused because it would exceed a disk's overcommit limit.
	Overcommitted bool `json:"overcommitted,omitempty"`
	// NoServer is set if a limited door (proxy) got no answer from the servers to which it passes requests on.
	NoServer bool `json:"no_server,omitempty"`
	// Permanent is set if the server will keep refusing the request until the operator changes something.
	Permanent bool `json:"permanent,omitempty"`
	// OverQuota is set if the request was refused because it would exceed a project's quota.
	OverQuota bool `json:"over_quota,omitempty"`
	// LacksRight is set if the request was refused because its sender lacks this right, such as "override".
	LacksRight string `json:"lacks_right,omitempty"`
	// FlagAdvice, if set, repeats a clause of the text that advises a flag. Omit that clause for users who type no command.
	FlagAdvice string `json:"flag_advice,omitempty"`
	// Report is what a success would answer with, if a promotion, a heal, a drill, a rollback or a command about standbys has
	// come far enough to describe its failure.
	Report *json.RawMessage `json:"report,omitempty"`
}

// Reported passes a command's results on, but replaces an error that has a CommandError.Report by that report.
func Reported[Report any](report Report, err error) (Report, error) {
	if e, ok := errors.AsType[*CommandError](err); ok && e.Report != nil && json.Unmarshal(*e.Report, &report) == nil {
		return report, nil
	}
	return report, err
}

// IsPermanent reports whether err is a refusal that retrying the same request cannot overcome.
func IsPermanent(err error) bool {
	e, ok := errors.AsType[*CommandError](err)
	return ok && (e.Permanent || e.Code == CodeBadRequest || e.Code == CodeSplitBrain)
}

// Error returns the text and the advice in one line.
func (e *CommandError) Error() string {
	if e.Next == "" {
		return e.Text
	}
	return e.Text + "; " + e.Next
}

// NoAnswerError means that the server is unreachable, or that the context ended before it responded.
type NoAnswerError struct {
	Addr Addr
	// Command is set if the request was a command, which may have reached the server and may still take
	// effect.
	Command bool
	Err     error  // context.Canceled or context.DeadlineExceeded when the context ended
	Next    string // advice, if there is any beyond checking that the server runs
}

// Error names the address and the reason.
func (e *NoAnswerError) Error() string {
	err := e.Err
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err // do not repeat the address
	}
	if call, ok := errors.AsType[*os.SyscallError](err); ok {
		err = call.Err
	}
	return fmt.Sprintf("ask %s: %v", e.Addr, err)
}

// Unwrap returns the cause.
func (e *NoAnswerError) Unwrap() error { return e.Err }

// open sends a request and returns the body of a successful response.
func (c *Client) open(ctx context.Context, method, path string, in io.Reader) (io.ReadCloser, error) {
	if c.UUID != "" && strings.HasPrefix(path, "/v1/volumes/") {
		base, query, _ := strings.Cut(path, "?")
		path = base + "?" + strings.TrimPrefix(query+"&"+UUIDParameter+"="+url.QueryEscape(c.UUID), "&")
	}
	if rest, ok := strings.CutPrefix(path, "/v1/"); ok && c.Server != "" {
		path = "/v1/servers/" + url.PathEscape(c.Server) + "/" + rest
	}
	// The server redirects such a path to another resource, so the removal of a snapshot ".." would remove its volume.
	if base, _, _ := strings.Cut(path, "?"); strings.Contains(base, "//") || strings.Contains(base+"/", "/./") || strings.Contains(base+"/", "/../") {
		return nil, &CommandError{Text: "a name must begin with a letter or a digit", Code: CodeBadRequest, Cause: CauseInvalid}
	}
	// Use the host name "blockrepl", because the server checks the host name to keep browsers out, and a web page
	// cannot use this name.
	req, err := http.NewRequestWithContext(ctx, method, "http://blockrepl"+path, in)
	if err != nil {
		return nil, fmt.Errorf("make request: %w", err)
	}
	if asker, _ := ctx.Value(behalfKey{}).(string); asker != "" || c.OnBehalfOf != "" {
		asker = cmp.Or(asker, c.OnBehalfOf)
		req.Header.Set(OnBehalfOfHeader, url.PathEscape(asker[:min(len(asker), behalfMax)]))
	}
	if _, binary := in.(pieces); binary {
		req.Header.Set("Content-Type", ImportMediaType)
	} else if in != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	resp, err := c.http.Do(req)
	if err != nil {
		if uerr, ok := errors.AsType[*url.Error](err); ok {
			err = uerr.Err // method and URL mean nothing to the user
		}
		if ctx.Err() != nil {
			err = ctx.Err()
		}
		if c.remote && ctx.Err() == nil {
			if err := explainRemote(c.addr, err); err != nil {
				return nil, err
			}
		}
		return nil, &NoAnswerError{Addr: c.addr, Command: method != http.MethodGet, Err: err}
	}
	if resp.StatusCode/100 == 2 {
		if by := resp.Header.Get(ServerHeader); by != "" && by != c.Server && c.Passed != nil && method != http.MethodGet {
			c.Passed(by)
		}
		return resp.Body, nil
	}
	defer resp.Body.Close()
	return nil, refusal(resp, method)
}

func refusal(resp *http.Response, method string) error {
	text, _ := io.ReadAll(io.LimitReader(resp.Body, answerMax)) // a partial body is more useful than the read error
	e := new(CommandError)
	if err := json.Unmarshal(text, e); err != nil || e.Text == "" {
		e = &CommandError{Text: fmt.Sprintf("the answer is %s: %q", resp.Status, bytes.TrimSpace(text)),
			Next: "is that a server's address for commands? the `metrics` address accepts no commands, and a server of an older version lacks some"}
	}
	if e.Code == "" && method != http.MethodGet && resp.StatusCode >= http.StatusInternalServerError {
		// A 5xx response without a code leaves the outcome unknown. It may come from a proxy that has already passed
		// the command on, or be a server's answer that was cut short.
		return &CommandError{Text: "the outcome is unknown: " + e.Text, Next: "to find out: blockrepl status", Code: CodeTimeout}
	}
	return explainUnknownField(e)
}

// get sends a GET request and decodes the response.
func get[A any](ctx context.Context, c *Client, path string) (answer A, err error) {
	body, err := c.open(ctx, http.MethodGet, path, nil)
	if err != nil {
		return answer, err
	}
	defer body.Close()
	return answer, c.decode(path, body, &answer)
}

// command runs a command on a volume and returns the report.
func command[Report any](ctx context.Context, c *Client, volume, name string, request any) (Report, error) {
	return post[Report](ctx, c, volumePath(volume, name), request)
}

// isDryRun reports whether an encoded request asks only for a plan.
func isDryRun(request []byte) bool {
	var q struct {
		DryRun bool `json:"dry_run"`
	}
	return json.Unmarshal(request, &q) == nil && q.DryRun
}

func post[Report any](ctx context.Context, c *Client, path string, request any) (Report, error) {
	return send[Report](ctx, c, http.MethodPost, path, request)
}

// send sends a command and returns its report. A DELETE has no body.
func send[Report any](ctx context.Context, c *Client, method, path string, request any) (report Report, err error) {
	text, err := json.Marshal(request)
	if err != nil {
		return report, fmt.Errorf("encode request: %w", err)
	}
	if method == http.MethodDelete {
		text = nil
	}
	if _, query, _ := strings.Cut(path, "?"); c.Passed != nil && (isDryRun(text) || strings.Contains(query, "dry_run")) {
		quiet := *c
		quiet.Passed = nil
		c = &quiet
	}
	body, err := c.open(ctx, method, path, bytes.NewReader(text))
	if err != nil {
		return report, err
	}
	defer body.Close()
	text, err = io.ReadAll(io.LimitReader(body, answerMax))
	if err != nil { // the command has run, and only its report is lost
		return report, &NoAnswerError{Addr: c.addr, Command: true, Err: cmp.Or(ctx.Err(), err)}
	}
	if err := c.decode(path, bytes.NewReader(text), &report); err != nil {
		return report, unreadableReport{err}
	}
	return report, nil
}

func (c *Client) decode(path string, body io.Reader, out any) error {
	text, err := io.ReadAll(io.LimitReader(body, answerMax))
	if err != nil {
		return fmt.Errorf("read answer of %s for %s: %w", c.addr, path, err)
	}
	if len(bytes.TrimSpace(text)) == 0 {
		return nil
	}
	if err := json.Unmarshal(text, out); err != nil {
		return fmt.Errorf("answer of %s for %s is not what this version expects: %w", c.addr, path, err)
	}
	return nil
}

// volumePath returns the URL path of the named command for a volume.
func volumePath(volume, name string) string {
	return "/v1/volumes/" + url.PathEscape(volume) + "/" + name
}
