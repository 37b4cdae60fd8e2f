package inventory

// The tests that use modeltest cannot be in this package, which it links. This file lends them its internals.

var TryWith = try

// NewCatalog returns a catalog of the given entries, without reading a store.
func NewCatalog(entries ...*Entry) *Catalog {
	c := &Catalog{Entries: entries, store: "the archive"}
	c.index(nil)
	return c
}
