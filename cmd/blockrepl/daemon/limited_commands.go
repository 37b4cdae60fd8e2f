package daemon

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: the admin address of a limited door (proxy). Does: passes the requests about the cluster on with an
// operator's certificate, so that the host's commands and plugins need no flags. Goes to: package limited, which chooses
// the server. That server checks the rights.

// operatorAdvice says how a limited door gets an operator's rights.
const operatorAdvice = "have it invited with `--project NAME --operator`, or name the directory of an operator's certificate with the key `certificates` in the door's configuration"

// passOn has a server answer r, and reports whether it has done so. It leaves r alone if the door has no operator's
// certificate, if r concerns only the door, or if r comes from another host, whose sender must not borrow the door's
// rights.
func (d *process) passOn(w http.ResponseWriter, r *http.Request, request *admin.Request) (answered bool) {
	isLocal := request.Identity.Kind != access.Certificate && request.Identity.Role == access.Admin
	if !isLocal || !concernsCluster(r.URL, request) {
		return false
	}
	conf, err := d.operatorTLS()
	if err != nil && !request.Route.AtDoor { // the door can still answer the other routes by itself
		admin.Refuse(w, fmt.Sprintf("door %s gives no commands, because it cannot use the certificate that its key `certificates` names: %v", d.cfg.ID, err),
			"put the files of `"+finding.Run("cert create", "--for-operator", "NAME", "--project", "PROJECT").Text+"` there, and let the door's user read them")
		return true
	}
	if conf == nil {
		return false
	}
	proxy := &httputil.ReverseProxy{
		Transport:     d.exports.outside.Commands(conf),
		FlushInterval: -1, // a clone streams its progress
		ErrorLog:      slog.NewLogLogger(d.log.Handler(), slog.LevelDebug),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(&url.URL{Scheme: "http", Host: "blockrepl"})
			p.Out.Header.Del("Accept-Encoding") // addOwnLine reads the answer
			p.Out.Header.Set(client.OnBehalfOfHeader, url.PathEscape(askerOf(request.Identity)))
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			e, ok := errors.AsType[*client.CommandError](err)
			if !ok {
				e = &client.CommandError{Text: fmt.Sprintf("door %s cannot read the server's answer: %v", d.cfg.ID, err), NoServer: true}
			}
			operation.AnswerError(w, http.StatusBadGateway, *e)
		},
	}
	if r.URL.Path == "/v1/status" {
		proxy.ModifyResponse = d.addOwnLine
	}
	proxy.ServeHTTP(w, r)
	return true
}

// askerOf names the sender of a local request for the servers' audit trail, which would otherwise name only the operator
// whom all local users share. The user comes first, so that the sender's own words can neither replace nor cut off the uid.
func askerOf(id access.Identity) string {
	if id.For == "" {
		return id.String()
	}
	return id.String() + ": " + id.For
}

// concernsCluster reports whether a request to a limited door is about the cluster, and not only about the door.
func concernsCluster(u *url.URL, request *admin.Request) bool {
	switch u.Path {
	case "/v1/status":
		return u.Query().Has("cluster")
	case "/v1/events/log", "/v1/jobs":
		return !u.Query().Has("here")
	}
	return strings.HasPrefix(u.Path, "/v1/") && (!request.Route.AtDoor || request.Server != "")
}

// operatorTLS returns the configuration with which the door sends commands as an operator, or nil if it has no such
// rights. It prefers the door's own certificate to the one that the key `certificates` names. It reads that one for
// each request, so that a new certificate needs no reload.
func (d *process) operatorTLS() (*tls.Config, error) {
	conf := d.reloads.keys.links.Config()
	if d.limit().Operator {
		return conf, nil
	}
	dir := d.reloads.cfg.Load().Certificates
	if dir == "" {
		return nil, nil
	}
	files, err := client.LoadTLS(dir)
	if err != nil {
		return nil, err
	}
	pair := &files.Certificates[0]
	// An admin's certificate may be there for --host. The users of the admin address must not get its rights.
	if role := client.HolderOf(pair.Leaf).Role; role != client.HolderOperator {
		return nil, fmt.Errorf("the certificate in %s is not an operator's", dir)
	}
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair, nil }
	return conf, nil
}

// addOwnLine adds the door to the cluster's status in resp. The servers show no limited door to an operator, but the
// door's host must learn that the door's certificate expires.
func (d *process) addOwnLine(resp *http.Response) error {
	if resp.StatusCode != http.StatusOK {
		return nil
	}
	defer resp.Body.Close()
	var st client.ClusterStatus
	if err := json.NewDecoder(resp.Body).Decode(&st); err != nil {
		return err
	}
	st.Servers = append(st.Servers, d.exports.outside.OwnStatus(d.reloads.keys.certificates()))
	text, err := json.Marshal(st)
	resp.Body = io.NopCloser(bytes.NewReader(text))
	resp.Header.Del("Content-Length")
	return err
}
