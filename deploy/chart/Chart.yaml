apiVersion: v2
name: insidb
description: A replicated key-value service for many tenants, over HTTP and the Redis protocol
version: 0.7.0
appVersion: 0.7.0
