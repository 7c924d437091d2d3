# Lets a node read the labels of the machine that its pod runs on, to learn its zone. Only a cluster's administrator may apply this.
# In a namespace other than `default`, replace that word here and in the binding.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: "flockmq:default:flockmq"
  labels: { app.kubernetes.io/name: flockmq }
rules:
  - { apiGroups: [ "" ], resources: [ nodes ], verbs: [ get ] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: "flockmq:default:flockmq"
  labels: { app.kubernetes.io/name: flockmq }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "flockmq:default:flockmq" }
subjects:
  - { kind: ServiceAccount, name: flockmq, namespace: default }
