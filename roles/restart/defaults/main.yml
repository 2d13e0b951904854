---
# kopsrun sets it.
restart_units: []
