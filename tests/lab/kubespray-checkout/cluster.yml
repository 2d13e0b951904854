# A stand-in for kubespray's cluster.yml.
- import_playbook: scale.yml
