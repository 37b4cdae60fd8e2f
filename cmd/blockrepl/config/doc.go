// Package config reads and validates a server's configuration.
//
// [Load] starts from [Default], applies the TOML file and then the environment and flags, and validates
// the result with [Config.Check]. [Config.CheckHost], [Config.CheckStart] and [Config.CheckReload] also
// inspect the directories, keys and images that it names, without changing them. All four take their
// rules from the tables in rules.go, so that check, serve and a reload agree. [Compare] finds conflicts
// between the files of different servers.
//
// [Config.ServerOptions] converts a valid configuration for package server.
package config
