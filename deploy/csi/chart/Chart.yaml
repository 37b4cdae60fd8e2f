apiVersion: v2
name: blockrepl-csi
description: Replicated volumes, with the blockrepl servers and their CSI driver
type: application
version: 0.8.0-dev
appVersion: 0.8.0-dev
kubeVersion: ">=1.34.0-0"
