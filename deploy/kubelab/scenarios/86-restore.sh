# Only with SERVERS=chart.
# The nodes, their disks and the control plane are lost. An install and one command bring the claims back.
archived_chart
before_disaster
timed "an empty cluster is up" lose_cluster
archived_chart "$archive"
timed "the restore" bring_back restore --all "$NAMESPACE/*"
after_disaster
