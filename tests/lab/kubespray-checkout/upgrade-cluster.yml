# A stand-in for kubespray's upgrade-cluster.yml, for plans only: it has the variables that a plan reads, and upgrades nothing.
- hosts: all
  gather_facts: false
  roles: [kubespray_defaults]
  tasks:
    - name: Refuse to run
      fail:
        msg: only the real kubespray can upgrade a cluster
