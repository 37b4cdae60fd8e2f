// Package objstore keeps named objects in a directory or an S3 bucket.
//
// # Promise
//
// A [Store] stores an object atomically and durably, and each of its calls returns in bounded time, also on a hung
// mount. The stores that [Open] returns retry transient errors, but no refusal ([IsRefusal]).
//
// Listings may lag, and a store without conditional writes lets every Swap succeed. [TryRequests] finds out what a
// store lacks. A bucket is also [Lockable], [Versioned] and [Pipelined].
//
// The package never decodes an object. It knows the directories of an archive (layout.go), because an object's name
// decides whether it gets an object lock and a receipt. Package archive describes the objects.
//
// [Prefetch] and [Requests] bound the requests in flight.
package objstore
