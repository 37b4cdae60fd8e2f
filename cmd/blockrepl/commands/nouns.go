package commands

// This file has the command groups, such as "volume" and "snapshot", and their help texts.

func init() {
	registerNoun("volume", 110, "create, change, repair and remove volumes", volumeHelp)
	registerNoun("volume member", 170, "change the servers of a volume: add, remove, exclude, list", memberHelp)
	registerNoun("snapshot", 120, "keep the state of a volume, and go back to it", snapshotHelp)
	registerNoun("backup", 130, "set up, check and restore the backups in the archive", backupHelp)
	registerNoun("backup archive", 10, "say where the cluster's backups go: set, show, clear", backupArchiveHelp)
	registerNoun("server", 140, "add, empty and remove the servers of the cluster", serverHelp)
	registerNoun("disk", 150, "list and empty the disks of the servers", diskHelp)
	registerNoun("project", 160, "give teams their volume names and quotas", projectHelp)
	registerNoun("cert", 170, "manage the certificates of servers, clients and admins", certHelp)
	registerNoun("share", 200, "export volumes by NFS, iSCSI and NVMe/TCP", shareHelp)
	registerNoun("docker", 210, "the volume plugin for Docker and Podman", dockerHelp)
	registerNoun("journal", 240, "look into a server's journal", journalHelp)
}

const volumeExits = `
EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused, the message says why
   6 the server does not answer`

const volumeHelp = `Volumes come and go while the servers run; no file has to name them. A [[volume]] table
of a configuration makes one as well, when its servers start or reload.

EXAMPLES:
   blockrepl volume create vol1 10GiB
   blockrepl volume list
   blockrepl volume resize vol1 20GiB
   blockrepl volume set vol1 history=24h
   blockrepl volume clone vol0@monday test
   blockrepl volume remove vol1
   blockrepl volume undelete vol1
` + volumeExits

const memberHelp = `Changes the servers of a volume while clients use it. The servers in the configuration
count only when a volume is created. To replace a server by a new machine with the same id
you need no command.

EXAMPLES:
   blockrepl volume member add vol0 d
   blockrepl volume member add vol0 w --witness
   blockrepl volume member remove vol0 a --dry-run
   blockrepl volume member list vol0
` + volumeExits

const snapshotHelp = `A snapshot keeps what a volume held at one moment, on the volume's own servers. It is written
VOLUME@NAME. To read one while the volume stays in use, on a client:

   blockrepl attach DEVICE VOLUME SERVER… --at NAME --writable
   mount DEVICE /mnt

"blockrepl volume clone" makes a new volume from one. The servers take snapshots by the clock
with "blockrepl volume set VOLUME snapshots=hourly:24,daily:7". With history=24h they can go
back to any moment of the last day, such as vol0@-15m.

EXAMPLES:
   blockrepl snapshot create vol0@before-upgrade
   blockrepl snapshot list
   blockrepl snapshot rollback vol0@before-upgrade
   blockrepl snapshot remove vol0@before-upgrade
` + volumeExits

const backupExits = `
EXIT STATUS:
   0 done   1 an error   2 wrong usage   3 refused, or the archive does not answer
   4 something is missing or damaged, or the archive falls behind   6 the server does not answer`

const backupHelp = `The archive is a directory or bucket outside the cluster. Once the cluster has an archive,
the servers back up every write there as it happens, and each day the whole content. No command
has to start a backup; "blockrepl backup wait" returns when one is complete.
See docs/backup/archive.md.

EXAMPLES:
   blockrepl backup archive set file:///mnt/backup/lab
   blockrepl backup status
   blockrepl backup list vol0
   blockrepl backup restore yesterday --source vol0 --at -1d
` + backupExits

const backupArchiveHelp = `The cluster has one archive setting, which all servers use, also those that join later. It names
the files with the secrets, and each server needs those files. A table [archive] with a url in a
server's configuration wins on that server. See docs/backup/archive.md.

EXAMPLES:
   blockrepl backup archive set file:///mnt/backup/lab key=/etc/blockrepl/archive.key
   blockrepl backup archive show
` + volumeExits

const serverHelp = `Any server of the cluster accepts these commands. To run a server, see "blockrepl serve".

EXAMPLES:
   blockrepl server list
   blockrepl server invite d 10.0.0.4
   blockrepl server drain c && blockrepl server retire c
` + volumeExits

const diskHelp = `Any server of the cluster accepts these commands. To add a disk, give the server's
configuration a [[disk]] table, and reload it.

EXAMPLES:
   blockrepl disk list
   blockrepl disk drain c/nvme2
` + volumeExits

const certHelp = `"blockrepl setup" makes the CA and the first servers' certificates, and "blockrepl server invite"
those of further servers. Type create and renew on the host that has the CA.
See docs/security/tls.md.

EXAMPLES:
   blockrepl cert create --dir /etc/blockrepl/certs --cluster main --for-client db1
   blockrepl cert renew
   blockrepl cert revoke db1
` + volumeExits

const dockerHelp = `Gives containers volumes that every host of the cluster can mount, one host at a time.
See docs/platforms/docker.md.

EXAMPLES:
   systemctl enable --now blockrepl-docker
   docker volume create -d blockrepl -o size=10GiB data
   blockrepl docker release data
` + volumeExits

const journalHelp = `Shows the journal of a running server, or of a stopped one if you name its data directory,
DATA. Only drop, remove and move change anything.

VOLUME is a name; on a stopped server its uuid will do, too.

EXAMPLES:
   blockrepl journal list
   blockrepl journal show vol0 1230 1240 --admin 127.0.0.1:10821
   blockrepl journal show /var/lib/blockrepl vol0 1240
   blockrepl journal verify /var/lib/blockrepl vol0` + journalExits
