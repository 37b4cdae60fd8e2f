package inventory

// The tests that use storetest or modeltest cannot be in this package, which those import. This file lends them its internals.

var (
	TryWith          = try
	IsUnchangedSince = isUnchangedSince
)
