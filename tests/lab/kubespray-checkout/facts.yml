# A stand-in for kubespray's facts.yml.
- hosts: all
  gather_facts: true
