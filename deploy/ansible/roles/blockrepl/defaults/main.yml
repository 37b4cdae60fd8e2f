# The .deb or .rpm here, on the host that runs Ansible. Empty: the program is installed already.
blockrepl_package: ""
blockrepl_cluster: main
blockrepl_volume: vol0
# Of the first volume, such as 100GiB. Later: blockrepl volume resize.
blockrepl_size: ""
# blockrepl_address, for a server in the inventory: where the others and clients reach it, if not
# where Ansible does.
# A new server takes the empty disks at /srv/blockrepl, and is refused if one holds files. Otherwise: "--disk PATH" or "--no-disks".
blockrepl_disk_flags: ""
# Whether new servers accept NBD clients from other hosts. Anyone who reaches port 10809 may then write.
blockrepl_open_nbd: false
# On servers: whether the host is a gateway for NFS, iSCSI and NVMe/TCP; see docs/shares/shares.md.
blockrepl_shares: false
# On clients: the volume of each device.
blockrepl_devices:
  nbd0: "{{ blockrepl_volume }}"
