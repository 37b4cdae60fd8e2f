// Package sharemeta defines the entries that shares keep in the cluster's directory, and decides which shares may be
// served (rule N11 of package directory). It is pure.
//
//	share.go        a volume's share
//	encode.go       its encoding, which keeps release 0.5.0 from serving what it does not understand
//	share_state.go  what a share's gateway leaves to the next one
//	stranded.go     the clients that a withdrawn share has left waiting
package sharemeta
