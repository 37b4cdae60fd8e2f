// Package busy proves that a full link slows writes down, and costs nothing else. It runs whole servers with their doors
// in virtual time, on the links of peertest.Shaped, and sees only what users see: NBD's replies, the status, the log, and
// the bytes on the network. It holds tests only.
//
//	site    the servers, their network and their log       site_test.go
//	guest   an NBD client that knows what it has written   guest_test.go
//	oracle  what load must never cost                      oracle_test.go
//	forty   forty volumes, drawn from a seed               forty_test.go
//	load    one kind of load at a time                     load_test.go
//	limit   the status of a full link, and copy_rate       limit_test.go
//	fault   a server dies or hangs while links are full    fault_test.go
//
// A seed fixes the links and the loads, but not the order of goroutines, so two runs of it differ a little. With -v, a
// test prints what it has measured. With -log, it also prints the servers' log.
package busy
