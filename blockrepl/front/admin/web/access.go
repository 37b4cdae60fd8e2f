package web

import (
	"net"
	"net/http"
	"net/url"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
)

// A command runs only if all of these hold:
//
//   - The request's identity has the command's right. The page asks package access in order to choose its buttons, and
//     the server asks it again when the command arrives.
//   - Its Host is an IP address or localhost, which defeats DNS rebinding.
//   - It is a POST whose Origin is that host and port, which defeats forms of other sites.
//   - It carries the random id of a preview, which other sites can neither read nor frame.

const readOnly = "This page is read-only. To run commands, open the page that `blockrepl web` serves, as an operator or an admin."

// user is the person at the browser.
type user struct {
	access.Identity
	// direct is set if the request's Host is localhost or an IP address. Unlike the admin API, the page does not accept
	// the host name "blockrepl", because a DNS search domain may resolve that name.
	direct bool
}

func userOf(r *http.Request) user {
	id, _ := access.From(r.Context())
	host := (&url.URL{Host: r.Host}).Hostname()
	return user{id, host == "localhost" || net.ParseIP(host) != nil}
}

// decide returns nil if the user has a right for the volumes on the page. One question covers all those volumes, because
// the page shows only the user's projects, and a user has the same role in each of them.
func (u user) decide(right access.Action) error {
	var v access.Volume
	if len(u.Projects) > 0 {
		v.Project = u.Projects[0]
	}
	return access.Decide(u.Identity, right, v)
}

// May reports whether the page offers one of the commands, which are keys of actions.
func (u user) May(commands ...string) bool {
	return u.direct && slices.ContainsFunc(commands, func(do string) bool { return u.decide(actions[do].right) == nil })
}

// ReadOnly reports whether the page offers no command at all.
func (u user) ReadOnly() bool {
	for do := range actions {
		if u.May(do) {
			return false
		}
	}
	return true
}

// Trusted reports whether the request has not come through the metrics address, which is open to everybody. Only a trusted
// user sees who has done what, and can make a server read the archive.
func (u user) Trusted() bool {
	return u.decide(access.See) == nil && (u.Kind != access.Anonymous || u.Role != access.Viewer)
}

// refusePost returns the reason to reject a form, or "". Unlike http.CrossOriginProtection, it also rejects requests
// without an Origin, because programs use the admin API instead of the forms.
func refusePost(r *http.Request) string {
	origin := r.Header.Get("Origin")
	site := r.Header.Get("Sec-Fetch-Site")
	switch {
	case userOf(r).ReadOnly():
		return readOnly
	case origin != "http://"+r.Host && origin != "https://"+r.Host, site != "" && site != "same-origin":
		return "Forms of other sites are not accepted."
	}
	return ""
}

// targetFlags returns the flags with which a command line reaches the page's server. On a server they name the
// listener's address, because behind a tunnel the Host header names the browser's end of that tunnel.
func (p *Pages) targetFlags(r *http.Request) []string {
	if p.remote != nil {
		return p.remote.Flags
	}
	switch addr := r.Context().Value(http.LocalAddrContextKey).(type) {
	case *net.UnixAddr:
		return []string{"--admin", "unix:" + addr.Name}
	case *net.TCPAddr:
		return []string{"--admin", addr.String()}
	}
	return nil
}
