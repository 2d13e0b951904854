---
# kopsrun sets all of these.
# apt or dnf. If empty, it is detected.
patch_manager: ""
patch_packages: []
# Those that the operator has named. They are updated also if they are held.
patch_named_packages: []
patch_services: []
# kopsrun sets this: by host, the environment variables for a proxy.
kopsrun_proxy: {}
