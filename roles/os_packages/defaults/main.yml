---
# kopsrun sets all of these.
# apt or dnf. If empty, it is detected.
patch_manager: ""
patch_packages: []
# Those that the operator has named. They are updated also if they are held.
patch_named_packages: []
# Package sources that are broken, and that no selected package needs.
patch_unread_sources: []
patch_services: []
# As files/reboot.sh describes them.
patch_reboot_arguments: []
# kopsrun sets this: by host, the environment variables for a proxy.
kopsrun_proxy: {}
