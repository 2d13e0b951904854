name: Bug
description: A command has failed, done harm, or said something that is not true
body:
- type: markdown
  attributes:
    value: "Report a vulnerability in private: see SECURITY.md. Never attach a backup set, a kubeconfig or a key."
- type: textarea
  attributes: {label: The command and its last lines, render: console}
  validations: {required: true}
- type: textarea
  attributes: {label: What you expected, description: Is the cluster broken now?}
  validations: {required: true}
- type: textarea
  attributes:
    label: The cluster
    description: >-
      Which installer made it, on which system? Attach the file of `kopsrun doctor -i inventory.yml --report report.json`.
      It names hosts and addresses, so read it first.
