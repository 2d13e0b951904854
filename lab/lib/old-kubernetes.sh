# What a cluster has that was made by kubeadm's install guide years ago (packages.sh).

# Docker was the guide's first choice until Kubernetes 1.20 deprecated dockershim.
has_dockershim() { is_before 21; }

has_pod_security_policy() { is_before 25; }

# As the guide had it. A host's disk is an overlay, on which Docker can't have its own.
configure_docker() { # host
  put "$1" /etc/docker/daemon.json <<TEXT
{
  "exec-opts": ["native.cgroupdriver=systemd"],
  "log-driver": "json-file",
  "log-opts": {"max-size": "100m"},
  "storage-driver": "overlay2",
  "data-root": "/var/lib/containerd/docker",
  "registry-mirrors": ["http://$NET.1:$REGISTRY_PORT"],
  "insecure-registries": ["$NET.0/24"],
  "default-runtime": "restricted",
  "runtimes": {"restricted": {"path": "/usr/local/sbin/restricted-runc"}}
}
TEXT
}

# What an old cluster's machine has before anything is installed: it finds the registry by its names, since Docker has mirrors only for
# docker.io. And unlike containerd, Docker asks runc for more than a host of the lab may have: all capabilities, and protected processes.
seed_for_docker() { # host
  echo "$QUAY k8s.gcr.io registry.k8s.io" >>"$(host_dir "$1")/root/etc/hosts"
  put "$1" /usr/local/sbin/restricted-runc 755 <<'TEXT'
#!/bin/sh
restrict() {
  own=$(setpriv --dump 2>/dev/null | sed -n 's/^Capability bounding set: //p' | tr , '\n')
  lacking=$(setpriv --list-caps | grep -vxF "$own" | paste -sd '|')
  sed -i -E "s/(\"oomScoreAdj\":)-[0-9]+/\\10/; s/\"CAP_($lacking)\"/\"CAP_KILL\"/Ig" "$1"
}
before=
for word; do
  [ "$before" != --bundle ] || restrict "$word/config.json"
  before=$word
done
exec runc "$@"
TEXT
}

old_objects() {
  # The one CoreDNS that can be had reads EndpointSlices, which kubeadm allows it only from 1.22 on.
  cat <<'TEXT'
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: lab-coredns}
rules: [{apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: lab-coredns}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: lab-coredns}
subjects: [{kind: ServiceAccount, name: coredns, namespace: kube-system}]
TEXT
  has_pod_security_policy || return 0
  pod_security_policy baseline ClusterRoleBinding system:authenticated 'volumes: [configMap, emptyDir, projected, secret, downwardAPI, persistentVolumeClaim]'
  pod_security_policy privileged RoleBinding "system:nodes system:serviceaccounts:kube-system" \
    "volumes: ['*'], privileged: true, allowedCapabilities: ['*'], hostNetwork: true, hostPID: true, hostPorts: [{min: 0, max: 65535}]"
}

# A RoleBinding grants the policy only in kube-system.
pod_security_policy() { # name, kind of its binding, groups that may use it, what it allows
  local group
  cat <<TEXT
---
apiVersion: policy/v1beta1
kind: PodSecurityPolicy
metadata: {name: $1, annotations: {seccomp.security.alpha.kubernetes.io/allowedProfileNames: '*'}}
spec: {$4, $(printf '%s: {rule: RunAsAny}, ' runAsUser seLinux supplementalGroups fsGroup)}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "psp:$1"}
rules: [{apiGroups: [policy], resources: [podsecuritypolicies], resourceNames: [$1], verbs: [use]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: $2
metadata: {name: "psp:$1", namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "psp:$1"}
subjects: [$(for group in $3; do printf '{apiGroup: rbac.authorization.k8s.io, kind: Group, name: "%s"}, ' "$group"; done)]
TEXT
}
