apiVersion: v2
name: psephos
description: A proof-of-authority validator network with a gateway for ballots and Merkle anchors
type: application
version: 2.5.4
appVersion: 2.5.4
kubeVersion: ">=1.31.0-0"     # needed for `ordinals.start` in StatefulSets
