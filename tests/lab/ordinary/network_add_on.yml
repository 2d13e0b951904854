apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: ippools.whereabouts.cni.cncf.io}
spec:
  group: whereabouts.cni.cncf.io
  scope: Namespaced
  names: {kind: IPPool, plural: ippools}
  versions:
    - name: v1alpha1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: pods, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: pod-network}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}
  - {apiGroups: [whereabouts.cni.cncf.io, coordination.k8s.io], resources: [ippools, leases], verbs: ["*"]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: pod-network}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: pod-network}
subjects: [{kind: ServiceAccount, name: pods, namespace: kube-system}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: pod-network, namespace: kube-system}
spec:
  selector: {matchLabels: {app: pod-network}}
  template:
    metadata: {labels: {app: pod-network}}
    spec:
      hostNetwork: true
      priorityClassName: system-node-critical
      serviceAccountName: pods
      tolerations: [{operator: Exists, effect: NoSchedule}]
      initContainers:
        - name: install
          image: docker.io/lab/routes:1
          command:
            - sh
            - -ec
            - |
              account=/var/run/secrets/kubernetes.io/serviceaccount
              export KUBECONFIG=/host/whereabouts.d/kubeconfig
              kubectl config set-cluster own --server="https://$KUBERNETES_SERVICE_HOST" --embed-certs --certificate-authority=$account/ca.crt
              kubectl config set-credentials own --token="$(busybox cat $account/token)"
              kubectl config set-context own --cluster=own --user=own
              kubectl config use-context own
              busybox cp /host/pods.seed /host/05-pods.conflist
              busybox date +%s >/host/started-on-$NODE
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          volumeMounts: [{name: cni, mountPath: /host}]
      containers:
        - name: routes
          image: docker.io/lab/routes:1
          command:
            - sh
            - -c
            - |
              trap exit TERM
              while :; do
                kubectl get pods -A --watch -o jsonpath='{.status.hostIP} {.status.podIP}{"\n"}'
                busybox sleep 1
              done | while read -r host pod; do
                case $pod in 10.250.*) [ "$host" = "$OWN" ] || busybox ip route replace "$pod" via "$host" ;; esac
              done &
              wait
          securityContext: {capabilities: {add: [NET_ADMIN]}}
          env: [{name: OWN, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}]
      volumes: [{name: cni, hostPath: {path: /etc/cni/net.d}}]
