// Package restore plans and reads one moment of an archived volume.
//
// # Promise
//
// A [Plan] yields the volume byte for byte as it was at one record. A damaged or missing object causes an error, never
// wrong data. A plan stops before a fill, such as a rollback, that is unfinished at the requested moment (fills.go).
// A plan keeps its objects from being pruned only after [Plan.Pin].
//
// # Uses of a plan
//
// [NewPlan], [PlanAt] and [PlanSnapshot] choose a base and the log segments after it. [Plan.Restore] writes them to a
// [Sink], a [Patcher] writes only what existing content lacks, and a [Series] passes through several moments.
// [Plan.Compare] compares the plan's state with the checksums of a live volume. A [Tail] reads the records that follow.
//
// # Views
//
// [Plan.Open] returns a [View], which reads any range and downloads little else. The indexes tell it which page of which
// segment has a block. They are only a shortcut: a view reads the segments that no index describes.
package restore
