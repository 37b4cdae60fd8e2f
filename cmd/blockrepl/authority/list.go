package authority

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Listing is the output of `cert list`.
type Listing struct {
	Certificates []cert.Listed `json:"certificates"`
	Incomplete   []string      `json:"incomplete,omitempty"` // reasons why the list may be incomplete
	// Unregistered counts the files with a working certificate of a person or a client that the cluster does not list.
	Unregistered int `json:"unregistered,omitempty"`
}

// List merges the certificates in dirs with those that the cluster lists, uses or refuses. Without dirs it looks in the
// usual places, which may be empty.
func List(ctx context.Context, a *client.Client, dirs []string) (Listing, error) {
	named := len(dirs) > 0
	if !named {
		dirs = []string{"/etc/blockrepl/certs", "pki"}
	}
	list := Listing{Certificates: []cert.Listed{}}
	for _, dir := range dirs {
		found, errs := cert.FindIssued(dir, time.Now())
		list.Certificates = append(list.Certificates, found...)
		for _, err := range errs {
			list.Incomplete = append(list.Incomplete, err.Error())
		}
	}
	files := len(list.Certificates)
	if files == 0 && named {
		return list, term.Usagef("cert list: there is no readable certificate in %s", dirs[0])
	} else if files == 0 {
		list.Incomplete = append(list.Incomplete, "a certificate that was made offline is missing until its first use: to see those, run this as root on the host that has the CA, or name its directory with --dir")
	}
	var st client.ClusterStatus
	revoked, err := a.Revocations(ctx)
	if err == nil {
		st, err = a.ClusterStatus(ctx, "")
	}
	if err != nil && files == 0 {
		return list, err
	} else if err != nil {
		list.Incomplete = append(list.Incomplete, "it is unknown which certificates are revoked or in use: "+err.Error())
	}
	for _, s := range st.Servers {
		if !s.Answers {
			list.Incomplete = append(list.Incomplete, "server "+s.Server+" does not answer, so its certificate may be missing")
		}
	}
	var known client.IssuedList
	if err == nil {
		known, err = a.IssuedCertificates(ctx)
		if err != nil {
			known.Incomplete = []string{"the cluster's list of certificates is missing: " + err.Error()}
		}
	}
	list.Incomplete = append(list.Incomplete, known.Incomplete...)
	list.Certificates = cert.Complete(cert.AddRegistered(list.Certificates, known.Certificates), st.Servers, revoked)
	for _, l := range list.Certificates {
		if err == nil && !l.Registered && l.IsOfWorkingHolder() && l.Role != client.HolderServer {
			list.Unregistered++
		}
	}
	return list, nil
}
