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
# Three words for each key: its path, and openssl's algorithm and option.
certificate_new_keys: []
# Two words for each file: the new one, or nothing to remove it, and its place.
certificate_renames: []
# A note for a later run about the components that have to restart, and its place.
certificate_restarts: ""
certificate_restarts_file: /run/kopsrun-restarts.rotation
# The programs that make the system's bundle of CAs, if one of its sources was replaced.
certificate_trust_updaters: []
