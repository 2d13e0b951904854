---
# kopsrun sets all of these.
certificate_key: /etc/kubernetes/pki/apiserver.key
# Another certificate has this key already, so it stays.
certificate_keeps_key: false
certificate_key_mode: "0600"
certificate_key_owner: root:root
# The files of a renewal, and what ends the names of their old versions.
certificate_files: []
certificate_saved_suffix: .before
