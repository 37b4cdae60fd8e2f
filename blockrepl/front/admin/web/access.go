package web

import (
	"context"
	"net"
	"net/http"
	"net/url"
)

// A command runs only if all of these hold:
//
//   - The request came through the admin address, whose server calls Authorize.
//   - Its Host is an IP address or localhost, which defeats DNS rebinding.
//   - It is a POST whose Origin is that host and port, which defeats forms of other sites.
//   - It carries the random id of a preview, which other sites can neither read nor frame.

const readOnly = "This page is read-only. Commands need a server's admin address, opened as localhost or by its IP address."

type operatorKey struct{}

// Authorize marks a request as coming from an operator who may run every command.
func Authorize(r *http.Request) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), operatorKey{}, true))
}

// authorized reports whether a request may run commands: it has passed through Authorize, and its Host is localhost or
// an IP address. Unlike the admin API it rejects the host name "blockrepl", because a DNS search domain may resolve
// that name.
func authorized(r *http.Request) bool {
	host := (&url.URL{Host: r.Host}).Hostname()
	return r.Context().Value(operatorKey{}) != nil && (host == "localhost" || net.ParseIP(host) != nil)
}

// refusePost returns the reason to reject a form, or "". Unlike http.CrossOriginProtection, it also rejects requests
// without an Origin, because programs use the admin API instead of the forms.
func refusePost(r *http.Request) string {
	origin := r.Header.Get("Origin")
	site := r.Header.Get("Sec-Fetch-Site")
	switch {
	case !authorized(r):
		return readOnly
	case origin != "http://"+r.Host && origin != "https://"+r.Host, site != "" && site != "same-origin":
		return "Forms of other sites are not accepted."
	}
	return ""
}

// adminAddr returns the value of --admin that reaches this server from its own host, or "" if it is unknown. It uses
// the listener's address, because behind a tunnel the Host header names the browser's end of that tunnel.
func adminAddr(r *http.Request) string {
	switch addr := r.Context().Value(http.LocalAddrContextKey).(type) {
	case *net.UnixAddr:
		return "unix:" + addr.Name
	case *net.TCPAddr:
		return addr.String()
	}
	return ""
}
