// Package kubeapi reads and changes objects of Kubernetes with a pod's service account. The agent and the driver need
// only a few calls, for which client-go would double the image.
package kubeapi

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
)

// AccountVariable names another directory for the service account, for tests outside a pod.
const AccountVariable = "BLOCKREPL_SERVICE_ACCOUNT"

const (
	accountDefault = "/var/run/secrets/kubernetes.io/serviceaccount"
	apiWait        = 10 * time.Second
	answerMax      = 32 << 20 // bytes; etcd stores objects of at most 1.5 MiB
	// List reads pages of pageItems objects, and fails after pagesMax pages.
	pageItems, pagesMax = 500, 1000
	// updateTries bounds the attempts of Update. An attempt fails if another pod has changed the object first.
	updateTries = 8
)

// Client calls the API server.
type Client struct {
	Base      string // URL
	Namespace string // of the pod
	TokenFile string // the service account's token; kubelet replaces it every hour
	HTTP      *http.Client
}

// InCluster returns a Client that uses the service account of the pod in which the program runs.
func InCluster() (*Client, error) {
	host := os.Getenv("KUBERNETES_SERVICE_HOST")
	port := os.Getenv("KUBERNETES_SERVICE_PORT")
	accountDir := cmp.Or(os.Getenv(AccountVariable), accountDefault)
	namespace, err := os.ReadFile(filepath.Join(accountDir, "namespace"))
	if err != nil || host == "" {
		return nil, errors.New("this is not a pod with a service account: install the Helm chart, which starts this program")
	}
	roots, err := cert.LoadRoots(filepath.Join(accountDir, "ca.crt"))
	if err != nil {
		return nil, fmt.Errorf("read the CA of Kubernetes: %w", err)
	}
	return &Client{Base: "https://" + net.JoinHostPort(host, port), Namespace: string(namespace), TokenFile: filepath.Join(accountDir, "token"),
		HTTP: &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}}, nil
}

// Error is an answer of the API server other than success.
type Error struct {
	Code    int    `json:"code"`
	Message string `json:"message"`
	Details struct {
		Name string `json:"name"`
	} `json:"details"`
}

func (e *Error) Error() string {
	return fmt.Sprintf("Kubernetes answered %d: %s", e.Code, e.Message)
}

// HasCode reports whether err is an Error with that HTTP status.
func HasCode(err error, code int) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Code == code
}

// Ignore returns err, or nil if it is an Error with that HTTP status.
func Ignore(err error, code int) error {
	if HasCode(err, code) {
		return nil
	}
	return err
}

// Get decodes the object at a path into out.
func (k *Client) Get(ctx context.Context, path string, out any) error {
	return k.Do(ctx, http.MethodGet, path, nil, out)
}

// Do sends a request, with in as its body unless that is nil, and decodes the answer into out.
func (k *Client) Do(ctx context.Context, method, path string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, apiWait)
	defer cancel()
	body := new(bytes.Buffer)
	if in != nil {
		if err := json.NewEncoder(body).Encode(in); err != nil {
			return err
		}
	}
	token, err := os.ReadFile(k.TokenFile)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, method, k.Base+path, body)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	req.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := k.HTTP.Do(req)
	if err != nil {
		return fmt.Errorf("ask Kubernetes: %w", err)
	}
	defer resp.Body.Close()
	answer := json.NewDecoder(io.LimitReader(resp.Body, answerMax))
	if resp.StatusCode/100 != 2 {
		e := &Error{Code: resp.StatusCode, Message: resp.Status}
		_ = answer.Decode(e) // a proxy's error is not JSON, and then the HTTP status says enough
		return e
	}
	return answer.Decode(out)
}

// Update reads the data of a ConfigMap or Secret, passes it to edit, and stores the changes that edit returns; a nil
// value deletes a key. It starts again if somebody else has changed the object meanwhile. It returns the resulting
// data.
func Update[V string | []byte](ctx context.Context, k *Client, path string, edit func(map[string]V) (map[string]any, error)) (map[string]V, error) {
	for try := 1; ; try++ {
		var was, now struct {
			Metadata struct {
				ResourceVersion string `json:"resourceVersion"`
			}
			Data map[string]V
		}
		if err := k.Get(ctx, path, &was); HasCode(err, http.StatusNotFound) {
			return nil, fmt.Errorf("%w; `helm upgrade` creates it again", err)
		} else if err != nil {
			return nil, err
		}
		changes, err := edit(was.Data)
		if err != nil || len(changes) == 0 {
			return was.Data, err
		}
		err = k.Do(ctx, http.MethodPatch, path, map[string]any{"metadata": was.Metadata, "data": changes}, &now)
		if !HasCode(err, http.StatusConflict) || try == updateTries {
			return now.Data, err
		}
	}
}

// List returns all objects at a path.
func List[T any](ctx context.Context, k *Client, path string) ([]T, error) {
	return Select[T](ctx, k, path, nil)
}

// Select returns the objects at a path that match the selectors, which are labelSelector and fieldSelector.
func Select[T any](ctx context.Context, k *Client, path string, selectors url.Values) (all []T, err error) {
	query := url.Values{"limit": {strconv.Itoa(pageItems)}}
	maps.Copy(query, selectors)
	for range pagesMax {
		var page struct {
			Metadata struct{ Continue string }
			Items    []T
		}
		if err := k.Get(ctx, path+"?"+query.Encode(), &page); err != nil {
			return nil, err
		}
		all = append(all, page.Items...)
		if page.Metadata.Continue == "" {
			return all, nil
		}
		query.Set("continue", page.Metadata.Continue)
	}
	return nil, fmt.Errorf("%s has more than %d objects", path, len(all))
}
