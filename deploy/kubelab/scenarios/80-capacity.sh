# With storageCapacity the scheduler knows the free space.
chart --set storageCapacity=true
known() { kubectl -n kube-system get csistoragecapacity -o json | jq -e 'any(.items[]; .storageClassName == "blockrepl" and .capacity)'; }
await 120 known
claim small 100Mi
claim huge 60Ti
pod small small
pod huge huge
ready small
field pod/huge '.status.conditions[0].message' | grep -q 'did not have enough free storage'
