apiVersion: v2
name: ashlar-csi
description: Ashlar volumes for Kubernetes
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.29.0-0"
