package inventory

// The tests that use modeltest cannot be in this package, which it links. This file lends them its internals.

var TryWith = try
