apiVersion: v2
name: vedette
description: A Redis-compatible replication group or cluster, with sentinels that agree through Raft
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.30.0-0"
keywords: [redis, sentinel, high-availability]
