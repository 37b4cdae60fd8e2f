// Package inventory reads the catalog of an archive: which volumes it holds, and which of them had a name at a time.
//
// # Promise
//
// A [Catalog] comes from the store alone, so it can be read after the cluster is lost. A volume that is damaged, or
// that a later release has written, is reported and does not hide the others. Only [Try] writes to the store.
//
// A catalog is no snapshot: servers go on writing while it is read, and listings may lag. A [CatalogReader] reads
// again only what has changed. The objects of one volume are listed by [archive.Archive.Inventory].
package inventory
