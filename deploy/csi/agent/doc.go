// Command blockrepl-agent runs the blockrepl server of one Kubernetes node. It does what an operator does on a host:
// it writes the configuration and the certificate, starts and reloads the server, and drains and retires servers.
// See docs/kubernetes/kubernetes-servers.md.
//
// The agents of a cluster share two objects: a Secret with the CA, and a ConfigMap, the registry, with each server's
// id, node and address. Every few seconds an agent reads them and its Node, and corrects what differs, so it can be
// interrupted anywhere. Both objects can be lost: the agents then make a new CA, and register again.
//
// Volumes do not depend on Kubernetes. An agent saves what it has learned, and starts its server from that while the
// API server is down.
//
//	main.go      options
//	agent.go     the loop, and the order of a stop
//	kube.go      the few calls of Kubernetes' API
//	node.go      a node's place, and whether it holds copies; pure
//	address.go   the node's address, and the one in the storage network
//	registry.go  which id a node has; pure
//	join.go      from those objects to a running server
//	files.go     the saved state, and the server's configuration
//	keys.go      the CA, and the server's certificate
//	process.go   the server's process
//	role.go      changing between a door and a server with copies; the cordon
//	retire.go    the servers of deleted nodes
//	rollout.go   when a pod is ready, and when its volumes can do without it
//	upgrade_lock.go  stopping one server at a time
package main
