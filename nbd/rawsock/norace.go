//go:build !race

package rawsock

const race = false
