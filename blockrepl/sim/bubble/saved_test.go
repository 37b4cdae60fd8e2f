package bubble

// always are the seeds that once broke a rule. A seed's schedule changes with the simulator, so they prove
// nothing alone. TestCoverage plays the seeds from 1 on, until every fault has struck.
var always = []uint64{49001000565, 49729000008, 50500000073, 52500000837, 136, 34, 19}
