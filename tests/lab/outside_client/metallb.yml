# The real MetalLB in layer 2 mode, with the few objects that it needs, and an application behind it. The test makes its CRDs.
apiVersion: v1
kind: Namespace
metadata: {name: metallb}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: metallb}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: default, namespace: metallb}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: speaker, namespace: metallb}
data: {excludel2.yaml: "announcedInterfacesToExclude: ['^veth']"}
---
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: outside, namespace: metallb}
spec: {addresses: [10.99.0.250/32], autoAssign: true}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: outside, namespace: metallb}
spec: {}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: controller, namespace: metallb}
spec:
  selector: {matchLabels: {app: controller}}
  template:
    metadata: {labels: {app: controller}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{name: controller, image: "lab/metallb:1", command: [controller, --webhook-mode=disabled]}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: speaker, namespace: metallb}
spec:
  selector: {matchLabels: {app: speaker}}
  template:
    metadata: {labels: {app: speaker}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 2
      containers:
      - name: speaker
        image: lab/metallb:1
        command: [speaker, --ml-labels=app=speaker, --ml-bindport=7946]
        env:
        - {name: METALLB_NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: METALLB_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: METALLB_HOST, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
        - {name: METALLB_ML_BIND_ADDR, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        readinessProbe: {httpGet: {path: /metrics, port: 7472}, periodSeconds: 2}
        volumeMounts: [{name: settings, mountPath: /etc/metallb}]
      volumes: [{name: settings, configMap: {name: speaker}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      containers:
      - name: shop
        image: lab/idle:1
        command: [sh, -c, "trap exit TERM; echo open >/tmp/index.html; busybox httpd -f -h /tmp & wait"]
        readinessProbe: {httpGet: {path: /, port: 80}, periodSeconds: 2}
        # It serves until every kube-proxy has heard of its end.
        lifecycle: {preStop: {sleep: {seconds: 5}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: shop}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: shop}}}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {type: LoadBalancer, selector: {app: shop}, ports: [{port: 80}]}
