# The servers respell the schedule, the IQN and the block size.

resource "blockrepl_project" "shop" {
  name = "shop"
  patterns = ["shop-*", "cart-*"]
  quota_size_bytes = 48 * 1048576
  quota_volumes = 5
}

resource "blockrepl_volume" "db" {
  name = "shop-db"
  size_bytes = 16 * 1048576
  iops = 2000
  label = "orders"
  tags = ["ssd", "fast"]
  snapshots = "daily:7, hourly:24"
  history_seconds = 3600
  depends_on = [blockrepl_project.shop]
}

resource "blockrepl_volume" "files" {
  name = "files"
  size_bytes = 64 * 1048576
  servers = ["c", "a", "b"]
}

resource "blockrepl_snapshot" "first" {
  volume_id = blockrepl_volume.db.id
  name = "first"
  held = false
}

resource "blockrepl_share" "db" {
  volume_id = blockrepl_volume.db.id
  kind = "iscsi"
  address = "192.0.2.200/24"
  block_size = 512
  initiators = ["iqn.2026-01.com.example:DB1"]
  secret = { user = "db", password = "twelve-letters" }
}

resource "blockrepl_share" "files" {
  volume_id = blockrepl_volume.files.id
  kind = "nfs"
  address = "192.0.2.201/24"
  allow = ["192.0.2.128/25", "192.0.2.16/28"]
  root_squash = true
}
