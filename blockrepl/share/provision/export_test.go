package provision

// CreationLock lets a test hold the lock, so that creations go on without it.
const CreationLock = creationLock
