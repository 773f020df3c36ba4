apiVersion: v2
name: holdfast
description: A Raft-replicated process registry and durable job queue
version: 0.8.0-dev
home: https://github.com/holdfast-registry/holdfast
sources:
  - https://github.com/holdfast-registry/holdfast
