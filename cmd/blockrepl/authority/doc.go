// Package authority does the work of the host that has a cluster's CA: it creates, lists, renews and revokes
// certificates. It prints nothing. Package cert has the certificates' format and the signing.
package authority
