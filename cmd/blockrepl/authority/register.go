package authority

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/cert"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Registration is the output of `cert register`.
type Registration struct {
	Registered []client.IssuedCertificate `json:"registered"`
	Refused    []string                   `json:"refused,omitempty"` // each file that the server does not accept, with the reason
}

// Register tells the cluster of the certificates in dirs and their subdirectories, except for expired ones and those
// that it lists already. q has the flags of each request. The result is valid beside an error too.
func Register(ctx context.Context, a *client.Client, dirs []string, q client.RegisterRequest) (Registration, error) {
	r := Registration{Registered: []client.IssuedCertificate{}}
	files, err := findAll(dirs)
	if err != nil {
		return r, err
	}
	known, err := a.IssuedCertificates(ctx)
	if err != nil {
		return r, err
	}
	known.Certificates = slices.DeleteFunc(known.Certificates, func(c client.IssuedCertificate) bool { return c.Archived })
	for _, f := range files {
		if !f.IsOfWorkingHolder() || slices.ContainsFunc(known.Certificates, f.Is) || slices.ContainsFunc(r.Registered, f.Is) {
			continue
		}
		chain, err := cert.LoadCertificates(f.File)
		if err != nil {
			return r, err
		}
		q.Certificate = chain[0].Raw
		added, err := a.RegisterCertificate(ctx, q)
		switch {
		case client.CauseOf(err) == client.CauseInvalid:
			r.Refused = append(r.Refused, f.File+": "+err.Error())
		case err != nil:
			return r, err
		default:
			r.Registered = append(r.Registered, added)
		}
	}
	return r, nil
}

// findAll returns the certificates in dirs. Each directory must have some, and all must be readable.
func findAll(dirs []string) (files []cert.Listed, err error) {
	for _, dir := range dirs {
		found, errs := cert.FindIssued(dir, time.Now())
		if len(errs) > 0 {
			return nil, term.Usagef("cert register: %w", errors.Join(errs...))
		}
		if len(found) == 0 {
			return nil, term.Usagef("cert register: there is no readable certificate in %s", dir)
		}
		files = append(files, found...)
	}
	return files, nil
}
