# The master is killed under a pod on another node, and then cut off.
class stays 'follow: "off"'
class=stays claim data 100Mi
node=node1 run=$writer pod writer data
ready writer
writes writer
old=$(away data)
say "kill $old"
stop_server KILL "$old"
writes writer
not is "$old" master data
start_server "$old"
old=$(away data)
say "cut off $old"
cut_off "$old"
writes writer
