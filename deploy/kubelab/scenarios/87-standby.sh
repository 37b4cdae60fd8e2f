# Only with SERVERS=chart.
# A cluster of another name follows the archive, and takes the claims over. The lab has room for one cluster, so the
# first is lost before the second begins to follow.
archived_chart
before_disaster
timed "the second site is up" lose_cluster
echo "site-$(date +%s)" >"$state/name"
archived_chart "$archive"
admin backup follow "$archive" $(jq -r '"csi-" + .[1].volumeName' <<<"$claims_before")
# A lag may stay, because the first cluster may have announced writes that it had not archived when it was lost.
await 300 ask '[.cluster_volumes[] | select(.standby.time and .state == "healthy")] | length == 4'
timed "the activation" bring_back activate --all
after_disaster
