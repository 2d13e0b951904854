# This chart only reports, and has no right to change a node. For one that acts, write your settings, then:
#   kopsrun heal manifests --config heal.yml --image IMAGE --chart DIR
heal:
  mode: plan
  listen: 0.0.0.0:9427
  rules:
  - name: nodes
    nodes: kubernetes.io/os=linux
    checks: [{kind: condition, type: Ready, for: 5m}]
    isolate: {cordon: true}
