# A stand-in for kubespray's list of the versions that it can download.
kubelet_checksums:
  amd64:
    1.34.5: sha256:0
    1.34.3: sha256:0
