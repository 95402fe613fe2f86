apiVersion: v2
name: nomad-store
description: A nomad network of several groups, each with its own cell of the world
version: 0.6.0
appVersion: 0.6.0
# For the sidecar container.
kubeVersion: ">=1.29.0-0"
