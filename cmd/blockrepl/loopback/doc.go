// Package loopback gives a TCP port on loopback the permissions of a unix socket.
//
//	owner.go     asks the kernel which user owns the other end of a connection
//	rule.go      decides whether that user may connect
//	groups.go    finds the user's groups
//	user.go      names the user behind a connection
//	listener.go  keeps refused connections away from the server
//
// A connection whose owner cannot be determined is refused. Connections to other addresses of the host are not
// checked: they may come from anywhere.
package loopback
