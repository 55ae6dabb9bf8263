apiVersion: v2
name: skua
description: A message queue server that replaces Apache RocketMQ
type: application
version: 0.3.0
appVersion: 0.3.0
# Pods learn their number from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
keywords: [rocketmq, message-queue]
