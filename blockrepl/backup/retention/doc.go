// Package retention decides how long backups stay: it deletes those that have expired, and locks those that are in use.
//
// # Promise
//
// Pruning leaves every moment restorable that [Keep] covers, and every state for which a reader, a clone or another
// volume has a [Need]. It holds the volume's lock, and a moment expires only if the store's clock agrees. It deletes a
// base before its chunks and records, so a crash can leave garbage but never an incomplete base.
//
// # Who deletes
//
// A server calls [Prune] after each new base. A [Pruner] runs the same pruning elsewhere, so that the servers need no
// permission to delete, and believes less of what it finds. [Expiry] and [RemoveUnneeded] delete all backups of a volume.
//
// On a bucket with object lock, a [Retainer] keeps the living backup of each volume undeletable.
package retention
