---
# The services whose feature gates are checked: the first word of each line.
feature_gates_services: kubelet
# Shell commands that set $new to the new binary of $service. They run only if that service has feature gates.
feature_gates_find_binary: ""
