# The real Ansible, as a checkout of kubespray asks for it. It stays out of PATH: the controller must do without it.

# The newest that the Ansible of kubespray 2.26 to 2.30 supports.
ANSIBLE_PYTHON=3.12

ansible_store() { echo "$BUILT/ansible-$(echo $ANSIBLE_PYTHON | cat - "$KOPSRUN_KUBESPRAY/requirements.txt" | sha256sum | cut -c1-8)"; }

fetch_ansible_once() {
  need_checkout
  [ -e "$(ansible_store)/.done" ] || locked "$BUILT/ansible.lock" install_ansible "$(ansible_store)"
}

# In place, because its scripts have the path of their Python.
install_ansible() { # directory
  [ ! -e "$1/.done" ] || return 0
  echo "lab: installing the Ansible of $KOPSRUN_KUBESPRAY (once)" >&2
  conda_install "$1" python=$ANSIBLE_PYTHON pip
  "$1/bin/pip" install --no-compile --requirement "$KOPSRUN_KUBESPRAY/requirements.txt" </dev/null >"$1.log" 2>&1 9>&- ||
    die "Ansible can't be installed; the end of $1.log: $(tail -5 "$1.log")"
  rm "$1.log"
  touch "$1/.done"
}

# ansible-playbook ARGUMENTS. SSH's shared connections get a directory of this lab, because all labs have the same addresses.
real_ansible_playbook() {
  fetch_ansible_once
  # Otherwise the lab's ssh_config would take their place, and Ansible would log in again for each task.
  ANSIBLE_SSH_ARGS=$(sed -n 's/^ssh_args *= *//p' "$KOPSRUN_KUBESPRAY/ansible.cfg")
  export ANSIBLE_SSH_ARGS
  ANSIBLE_SSH_CONTROL_PATH_DIR=$STATE/ssh PYTHONPYCACHEPREFIX=$(ansible_store)/pycache LC_ALL=C.UTF-8 \
    run_in_checkout "$(ansible_store)/bin/ansible-playbook" "$@"
}
