# The driver on every client of Nomad: nomad job run nomad.hcl
job "blockrepl-csi" {
  type = "system"
  group "driver" {
    task "driver" {
      driver = "docker"
      config {
        image = "REGISTRY/blockrepl-csi"
        args = [
          "--endpoint=unix:///csi/csi.sock",
          "--node=${node.unique.name}",
          "--admin=unix:/host/run/blockrepl/admin.sock,127.0.0.1:10811",
          "--nbd=127.0.0.1:10809",
        ]
        privileged   = true
        network_mode = "host"
        # Nomad mounts /dev by itself.
        volumes = ["/sys:/sys"]
        # All of /run, because systemd replaces /run/blockrepl at each start of the server.
        mount {
          type     = "bind"
          source   = "/run"
          target   = "/host/run"
          readonly = true
          bind_options {
            propagation = "rslave"
          }
        }
      }
      csi_plugin {
        id        = "blockrepl"
        type      = "monolith"
        mount_dir = "/csi"
      }
    }
  }
}
