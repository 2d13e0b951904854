# The objects of benches/cloudnativepg. The first list is the operator, and the second needs it to be running.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: cnpg}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: operator, namespace: cnpg}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: ClusterRoleBinding
  metadata: {name: cnpg}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
  subjects: [{kind: ServiceAccount, name: operator, namespace: cnpg}]

# The operator expects the names of this Service, of the two configurations and of the Secret, and its own label.
- apiVersion: v1
  kind: Service
  metadata: {name: cnpg-webhook-service, namespace: cnpg}
  spec: {selector: {app: operator}, ports: [{port: 443, targetPort: 9443}]}
- apiVersion: admissionregistration.k8s.io/v1
  kind: MutatingWebhookConfiguration
  metadata: {name: cnpg-mutating-webhook-configuration}
  webhooks:
  - name: defaults.cnpg.io
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: cnpg, name: cnpg-webhook-service, path: /mutate-postgresql-cnpg-io-v1-cluster}}
    rules: [{apiGroups: [postgresql.cnpg.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [clusters]}]
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingWebhookConfiguration
  metadata: {name: cnpg-validating-webhook-configuration}
  webhooks:
  - name: checks.cnpg.io
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: cnpg, name: cnpg-webhook-service, path: /validate-postgresql-cnpg-io-v1-cluster}}
    rules: [{apiGroups: [postgresql.cnpg.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [clusters]}]

- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: operator, namespace: cnpg, labels: {app.kubernetes.io/name: cloudnative-pg}}
  spec:
    selector: {matchLabels: {app: operator}}
    template:
      metadata: {labels: {app: operator}}
      spec:
        serviceAccountName: operator
        # If it died with the primary, the pause would be the five minutes after which Kubernetes moves a pod.
        affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, preference: {matchExpressions: [
          {key: kubernetes.io/hostname, operator: In, values: [node1]}]}}]}}
        containers:
        - name: operator
          image: lab/postgresql:15
          command: [/manager, controller]
          env: [{name: OPERATOR_NAMESPACE, value: cnpg}, {name: OPERATOR_IMAGE_NAME, value: "lab/postgresql:15"}]
          readinessProbe: {httpGet: {scheme: HTTPS, port: 9443, path: /readyz}, periodSeconds: 3, timeoutSeconds: 5}
          volumeMounts: [{name: certificate, mountPath: /run/secrets/cnpg.io/webhook}]
        volumes: [{name: certificate, secret: {secretName: cnpg-webhook-cert, optional: true}}]
---
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: local}
  provisioner: kubernetes.io/no-provisioner
  volumeBindingMode: WaitForFirstConsumer
- apiVersion: postgresql.cnpg.io/v1
  kind: Cluster
  metadata: {name: db, namespace: shop}
  spec:
    instances: 3
    imageName: lab/postgresql:15
    storage: {storageClass: local, size: 1Gi}
    postgresql:
      # A commit is acknowledged only when a second instance has it.
      synchronous: {method: any, number: 1, failoverQuorum: true}
      pg_hba: [host app app all trust]
    bootstrap: {initdb: {postInitApplicationSQL: [CREATE TABLE orders (id bigint PRIMARY KEY), ALTER TABLE orders OWNER TO app]}}
    # The client is outside the cluster, so that no drain moves it.
    managed:
      services:
        additional:
        - selectorType: rw
          serviceTemplate: {metadata: {name: db-outside}, spec: {type: NodePort, ports: [{name: postgres, port: 5432, nodePort: 30432}]}}
