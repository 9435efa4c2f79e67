apiVersion: v2
name: etcd
description: A cluster of etcd members that keep their data on volumes, and manage their own membership
type: application
version: 0.2.0
appVersion: v0.2.0
keywords: [etcd, key-value store]
