apiVersion: v2
name: resplock
description: A fault-tolerant distributed lock server that speaks the Redis protocol
type: application
version: 0.13.0
appVersion: "0.13.0"
keywords: [lock, raft, redis]
