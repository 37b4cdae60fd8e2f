// Package sharemeta defines the entries that shares keep in the cluster's directory, and decides which shares may be
// served (rule N11 of package directory). It is pure.
//
//	share.go        a volume's share
//	encode.go       its encoding, with the seal
//	share_state.go  what a share's gateway leaves to the next one
//	stranded.go     the withdrawn shares, for which clients may still wait
package sharemeta
