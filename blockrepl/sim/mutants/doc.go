// Package mutants breaks the product's rules one at a time, to prove that a schedule or test would notice.
// The product contains no hooks for this: each mutation is a piece of source text and its replacement.
//
//	go test ./blockrepl/sim/mutants          every mutation still fits the code
//	make mutants                             every broken rule is found
//	make mutants RULE='ack before sync'      one of them
//	make mutants-fleet                       the fleet finds the faults of 0.3.0 from random seeds
//
// To look at one with the flags of its test, write the broken files down:
//
//	go test ./blockrepl/sim/mutants -run TestMutants -keep /tmp/broken
//	BLOCKREPL_MUTANT='ack before sync' go test -overlay /tmp/broken/overlay.json ./blockrepl/sim -run TestSeed -v -seed 1
package mutants
