apiVersion: v2
name: blockrepl-csi
description: Replicated volumes, with the blockrepl servers and their CSI driver
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.34.0-0"
