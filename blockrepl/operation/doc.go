// Package operation lets a feature declare each of its commands and queries once, as a [Route]: its name, its HTTP
// pattern, the rights that it needs, the events that it causes, and a [Handler]. The router, the access check, OpenAPI,
// the audit trail and the actors of events are derived from these declarations.
//
// The Handler takes the types of the request and the report from the function that does the work, and says where that
// function runs: [Here], [OnVolume] or [AboutVolume]. A request with a field DryRun, or a route with the parameter
// [DryRun], has a dry run. Every guard belongs into the function, because a request over HTTP and a job's [Call] both end
// there. A report that describes a failure is answered as an error; see [FailureIn].
//
// A feature hands its declarations, and its parts of the status, to the server in a [Plug]. Package plugs lists the
// features, and package admin serves them without importing any.
package operation
