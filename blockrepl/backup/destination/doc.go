// Package destination decides which archive a server uses, and changes the cluster's archive setting.
//
// The setting is an entry of the cluster's directory, with the keys of uploader.Settings. A table [archive] in a
// server's configuration wins on that server. The setting holds the paths of the key and the credentials, and a
// fingerprint of the key, but no secret.
//
//   - Every linked server tries a new setting before it is stored, and a failure changes nothing.
//   - A server never uses a key that does not match the fingerprint, because its backups could not be restored.
//   - A server that cannot use the setting says why, and tries again until the operator has removed the cause.
//   - A door (proxy) makes no backups, so it needs no secrets. It uses the setting if it can, to list and open backups.
//
// # Files
//
//	service.go  applies the setting on this server
//	shared.go   tests that this server has mounted the same directory as the others
//	change.go   the command that changes the setting
//	decide.go   the next setting, and what a change does to existing backups; pure
//	notes.go    which servers do not back up as the others do; pure
package destination
