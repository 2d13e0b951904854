---
# kopsrun sets these. A line for each file: its number in the timer's directory, and its path.
settings_files: ""
# The services to restart, and the files with their state that are deleted meanwhile. A rollback does both again.
settings_units: []
settings_state_files: []
# Marks the change, so that no other run commits it.
settings_run: ""
# A manifest on the host, and how many seconds each of its workloads may take.
settings_manifest: ""
settings_timeout: 600
