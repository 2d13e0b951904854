# A team's namespace: Pod Security `restricted`, a quota that is used up, and defaults for its containers.
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {pod-security.kubernetes.io/enforce: restricted}}
---
apiVersion: v1
kind: LimitRange
metadata: {name: defaults, namespace: shop}
spec: {limits: [{type: Container, default: {memory: 32Mi}}]}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: share, namespace: shop}
spec: {hard: {pods: "2", limits.memory: 64Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsNonRoot: true, runAsUser: 65535, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: web
          image: registry.k8s.io/pause:3.10.1
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: shop}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
---
# A policy for all namespaces, as people have it with Gatekeeper or Kyverno. It rejects the test pods of kubeadm and of kopsrun.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: owners}
spec:
  matchConstraints:
    resourceRules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]
  validations:
    - expression: has(object.metadata.labels) && ['app', 'k8s-app', 'component'].exists(key, key in object.metadata.labels)
      message: each pod must name its application
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: owners}
spec: {policyName: owners, validationActions: [Deny]}
---
# The one replica behind a webhook.
apiVersion: v1
kind: Namespace
metadata: {name: guard}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: guard, namespace: guard}
spec:
  selector: {matchLabels: {app: guard}}
  template:
    metadata: {labels: {app: guard}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: guard, image: "registry.k8s.io/pause:3.10.1"}]
---
apiVersion: v1
kind: Service
metadata: {name: guard, namespace: guard}
spec: {selector: {app: guard}, ports: [{port: 443}]}
---
# metrics-server was removed, but not its API.
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.metrics.k8s.io}
spec:
  group: metrics.k8s.io
  version: v1beta1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {namespace: kube-system, name: metrics-server}
---
# Its finished pod stays, with an emptyDir.
apiVersion: batch/v1
kind: Job
metadata: {name: report}
spec:
  template:
    metadata: {labels: {app: report}}
    spec:
      restartPolicy: Never
      volumes: [{name: scratch, emptyDir: {}}]
      containers: [{name: report, image: "registry.k8s.io/pause:3.10.1", args: [-v]}]
---
# The controller of its finalizer is gone, so the pod stays in Terminating.
apiVersion: v1
kind: Pod
metadata: {name: held, labels: {app: held}, finalizers: [example.org/gone]}
spec:
  nodeName: node4
  terminationGracePeriodSeconds: 1
  containers: [{name: held, image: "registry.k8s.io/pause:3.10.1"}]
