apiVersion: v2
name: flockmq
description: A clustered, multi-tenant MQTT broker (3.1, 3.1.1, 5.0)
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.25.0-0"
keywords: [ mqtt, broker, iot ]
