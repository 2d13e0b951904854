# Variables for all hosts that give a kubeadm cluster the control-plane and kubelet flags of the CIS Kubernetes Benchmark (sections 1.2 to
# 1.4, and 4.2). What is missing here, kubeadm sets already. It needs Kubernetes 1.32 or newer. Read docs/settings-reference.md before you apply it.
kube_encrypt_secret_data: true

kubeadm_cluster_configuration:
  apiServer:
    extraArgs:
      - {name: profiling, value: "false"}
      - {name: enable-admission-plugins, value: "NodeRestriction,AlwaysPullImages,DenyServiceExternalIPs,EventRateLimit"}
      - {name: admission-control-config-file, value: /etc/kubernetes/policies/admission.yaml}
      # In place of --anonymous-auth=false, with which the kubelet's probes would fail.
      - {name: authentication-config, value: /etc/kubernetes/policies/authentication.yaml}
      - {name: audit-policy-file, value: /etc/kubernetes/policies/audit.yaml}
      - {name: audit-log-path, value: /var/log/kubernetes/audit.log}
      - {name: audit-log-maxage, value: "30"}
      - {name: audit-log-maxbackup, value: "10"}
      - {name: audit-log-maxsize, value: "100"}
      - {name: kubelet-certificate-authority, value: /etc/kubernetes/pki/ca.crt}
      - {name: request-timeout, value: 60s}
      - {name: service-account-lookup, value: "true"}
      - {name: service-account-extend-token-expiration, value: "false"}
      - {name: tls-min-version, value: VersionTLS12}
      - {name: tls-cipher-suites, value: "{{ cis_ciphers | join(',') }}"}
    extraVolumes:
      - {name: policies, hostPath: /etc/kubernetes/policies, mountPath: /etc/kubernetes/policies, readOnly: true, pathType: DirectoryOrCreate}
      - {name: audit-log, hostPath: /var/log/kubernetes, mountPath: /var/log/kubernetes, pathType: DirectoryOrCreate}
  controllerManager:
    extraArgs:
      - {name: profiling, value: "false"}
      - {name: terminated-pod-gc-threshold, value: "1000"}
  scheduler:
    extraArgs:
      - {name: profiling, value: "false"}

kubelet_configuration:
  makeIPTablesUtilChains: true
  podPidsLimit: 4096
  readOnlyPort: 0
  seccompDefault: true
  serverTLSBootstrap: true
  streamingConnectionIdleTimeout: 5m
  tlsCipherSuites: "{{ cis_ciphers }}"

kube_control_plane_files:
  - dest: /etc/kubernetes/policies/admission.yaml
    content:
      apiVersion: apiserver.config.k8s.io/v1
      kind: AdmissionConfiguration
      plugins:
        - name: EventRateLimit
          configuration:
            apiVersion: eventratelimit.admission.k8s.io/v1alpha1
            kind: Configuration
            limits: [{type: Namespace, qps: 50, burst: 100, cacheSize: 2000}]
  - dest: /etc/kubernetes/policies/authentication.yaml
    content:
      apiVersion: apiserver.config.k8s.io/v1beta1
      kind: AuthenticationConfiguration
      anonymous:
        enabled: true
        conditions: [{path: /healthz}, {path: /livez}, {path: /readyz}]
  - dest: /etc/kubernetes/policies/audit.yaml
    content:
      apiVersion: audit.k8s.io/v1
      kind: Policy
      omitStages: [RequestReceived]
      rules:
        - {level: None, resources: [{group: coordination.k8s.io, resources: [leases]}]}
        - {level: None, nonResourceURLs: [/healthz*, /livez*, /readyz*]}
        - {level: Metadata}

cis_ciphers:
  - TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
  - TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
  - TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
  - TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
  - TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
  - TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256
