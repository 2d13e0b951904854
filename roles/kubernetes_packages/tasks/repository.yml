---
# Kubernetes has one package repository for each minor version.
- name: Add the Debian repository of this minor version
  when: kubernetes_repository_base | length > 0 and ansible_pkg_mgr == 'apt'
  block:
    # apt refuses a repository that is listed with two keys.
    - name: Check whether the machine lists the repository already
      command:
        argv: [grep, -rqsE, "--exclude=kopsrun-*", "^[^#]*{{ kubernetes_repository | regex_escape }}/deb", /etc/apt/sources.list, /etc/apt/sources.list.d]
      register: kubernetes_listed
      changed_when: false
      failed_when: false
      check_mode: false

    - name: Create the directory for apt's keys
      file:
        path: /etc/apt/keyrings
        state: directory
        mode: "0755"

    # apt's own program knows its proxy and its certificates, and a new machine may have no curl.
    - name: Download the repository's key
      shell:
        cmd: |
          set -e
          rm -f "$key.new"
          /usr/lib/apt/apt-helper -o APT::Sandbox::User=root download-file "$url" "$key.new"
          chmod 644 "$key.new"
          mv "$key.new" "$key"
      environment:
        url: "{{ kubernetes_repository }}/deb/Release.key"
        key: "/etc/apt/keyrings/{{ kubernetes_repository_name }}.asc"
      when: kubernetes_listed.rc != 0

    - name: List the repository
      copy:
        content: "deb [signed-by=/etc/apt/keyrings/{{ kubernetes_repository_name }}.asc] {{ kubernetes_repository }}/deb/ /\n"
        dest: "/etc/apt/sources.list.d/{{ kubernetes_repository_name }}.list"
        mode: "0644"
      when: kubernetes_listed.rc != 0

- name: Add the RPM repository of this minor version
  copy:
    content: |
      [{{ kubernetes_repository_name }}]
      name=Kubernetes {{ kubernetes_minor }}
      baseurl={{ kubernetes_repository }}/rpm/
      gpgcheck=1
      gpgkey={{ kubernetes_repository }}/rpm/repodata/repomd.xml.key
      exclude=kubelet kubeadm kubectl cri-tools kubernetes-cni
    dest: "/etc/yum.repos.d/{{ kubernetes_repository_name }}.repo"
    mode: "0644"
  when: kubernetes_repository_base | length > 0 and ansible_pkg_mgr != 'apt'
