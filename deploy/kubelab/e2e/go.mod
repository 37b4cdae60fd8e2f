// build.sh adds the replacements of ../sidecars.mod.
module e2e

go 1.27.0

require k8s.io/kubernetes v1.36.3
