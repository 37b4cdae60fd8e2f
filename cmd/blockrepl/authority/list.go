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
}

// List merges the certificates in dirs with those that the servers use or refuse. Without dirs it looks in the usual
// places, which may be empty.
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
		list.Incomplete = append(list.Incomplete, "the certificates of clients and admins are missing: run this as root on the host that has the CA, or name its directory with --dir")
	}
	var st client.ClusterStatus
	revoked, err := Revocations(ctx, a)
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
	list.Certificates = cert.Complete(list.Certificates, st.Servers, revoked)
	return list, nil
}
