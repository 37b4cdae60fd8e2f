#!/bin/sh
# ocfs2.sh ADDRESS ADDRESS - makes this machine one of two that mount an OCFS2, as docs/platforms/recipes.md does.
set -e
modprobe -a configfs ocfs2_dlmfs ocfs2_stack_o2cb ocfs2
mount -t configfs none /sys/kernel/config
o2cb add-cluster main
o2cb add-node --ip "$1" --number 0 main host1
o2cb add-node --ip "$2" --number 1 main host2
o2cb register-cluster main
