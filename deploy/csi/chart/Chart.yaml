apiVersion: v2
name: blockrepl-csi
description: CSI driver for replicated blockrepl volumes
type: application
version: 0.3.0-dev
appVersion: 0.3.0-dev
kubeVersion: ">=1.34.0-0"
