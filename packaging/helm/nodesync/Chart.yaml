apiVersion: v2
name: nodesync
description: A replicated, Redis-compatible store
type: application
version: 0.5.0
appVersion: 0.5.0
# The first version in which a StatefulSet that counts from 1 is stable.
kubeVersion: ">=1.31.0-0"
