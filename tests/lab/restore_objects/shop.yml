{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {plural: databases, kind: Database, shortNames: [db]}
  versions:
  - {name: v1, served: true, storage: true, subresources: {status: {}}, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
{apiVersion: example.org/v1, kind: Database, metadata: {name: orders, namespace: shop}, spec: {size: 1}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: shop}, imagePullSecrets: [{name: registry}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: "odd:name ?#", namespace: shop}}
---
{apiVersion: v1, kind: Secret, metadata: {name: card, namespace: shop}, stringData: {pin: before-the-backup}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: texts, namespace: shop}, data: {"y": "n", number: "1e3", lines: "a: {{ b }}\n\u0085é\n"}}
---
{apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop}, spec: {type: NodePort, selector: {app: db}, ports: [{port: 80}]}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], persistentVolumeReclaimPolicy: Retain, hostPath: {path: /srv/disk}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: db, image: "lab/idle:1", volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, namespace: shop}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: job, image: "lab/idle:1", command: [/usr/local/bin/busybox, "true"]}]}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: later, namespace: shop}
spec: {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: job, image: "lab/idle:1"}]}}}
