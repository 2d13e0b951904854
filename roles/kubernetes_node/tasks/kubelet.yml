---
# The key never leaves the machine.
- name: Make the kubelet's private key
  shell:
    cmd: |
      set -e
      umask 077
      # shellcheck disable=SC2174 # only the last directory is for all to read
      mkdir -p -m 755 "$pki"
      cd "$pki"
      [ ! -s kopsrun.key ] || exit 0
      openssl genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out kopsrun.key.new
      mv kopsrun.key.new kopsrun.key
  environment:
    pki: "{{ node_kubelet_pki }}"
  tags: kubelet-key

# One file with the time in its name, and a link: so the kubelet finds and renews it.
- name: Install the kubelet's certificate
  shell:
    cmd: |
      set -e
      umask 077
      file=kubelet-client-$(date -u +%Y-%m-%d-%H-%M-%S).pem
      cat kopsrun.crt kopsrun.key >"$file"
      ln -sfn "$file" kubelet-client-current.pem
      rm kopsrun.crt kopsrun.key
    chdir: "{{ node_kubelet_pki }}"
  tags: kubelet-certificate

- name: Point the kubelet to its API server
  shell:
    cmd: |
      ! grep -qF "server: $server" "$kubeconfig" || exit 0
      sed -i "s|server: .*|server: $server|" "$kubeconfig" && systemctl restart kubelet
  environment:
    server: "{{ node_api_server }}"
    kubeconfig: "{{ node_kubeconfig }}"
  tags: server
