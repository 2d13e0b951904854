- name: a time zone
  task: {community.general.timezone: {name: Europe/Berlin}}
  ignore: [msg]
- name: no such time zone
  task: {community.general.timezone: {name: Europe/Nowhere}}
- name: a name of Alpine
  task: {hostname: {name: alpine.example.org, use: alpine}}
  ignore: [ansible_facts]
- name: a name of SLES
  task: {hostname: {name: sles.example.org, use: sles}}
  ignore: [ansible_facts]
- name: a name of Red Hat
  task: {hostname: {name: redhat.example.org, use: redhat}}
  ignore: [msg, ansible_facts]
  check: false
- name: a name of OpenRC
  task: {hostname: {name: openrc.example.org, use: openrc}}
  ignore: [ansible_facts]
- name: a locale
  files: {bin/locale-gen: {content: "#!/bin/sh\n", mode: "0755"}, bin/locale: {content: "#!/bin/sh\necho C; grep -q '^en_GB' /etc/locale.gen && echo en_GB.utf8\n", mode: "0755"}}
  task: {community.general.locale_gen: {name: en_GB.UTF-8}, environment: {PATH: "DIR/bin:/usr/sbin:/usr/bin:/bin"}}
- name: a locale goes
  files: {bin/locale-gen: {content: "#!/bin/sh\n", mode: "0755"}, bin/locale: {content: "#!/bin/sh\necho C; grep -q '^en_GB' /etc/locale.gen && echo en_GB.utf8\n", mode: "0755"}}
  task: {community.general.locale_gen: {name: [en_GB.UTF-8], state: absent}, environment: {PATH: "DIR/bin:/usr/sbin:/usr/bin:/bin"}}
- name: no such locale
  files: {bin/locale-gen: {content: "#!/bin/sh\n", mode: "0755"}}
  task: {community.general.locale_gen: {name: xx_YY.UTF-8}, environment: {PATH: "DIR/bin:/usr/sbin:/usr/bin:/bin"}}
- name: something is mounted
  task: {ansible.posix.mount: {path: DIR/data, src: none, fstype: tmpfs, opts: "size=64k", state: mounted}}
- name: it is mounted and changes
  files: {data: {dir: true}}
  task: {ansible.posix.mount: {path: /home, src: none, fstype: tmpfs, opts: "size=128k", state: mounted}}
- name: it goes from fstab
  task: {ansible.posix.mount: {path: /home, state: absent_from_fstab}}
- name: it is mounted without fstab
  task: {ansible.posix.mount: {path: DIR/more, src: tmpfs, fstype: tmpfs, opts: "size=64k", state: ephemeral}}
- name: another source is mounted there
  task: {ansible.posix.mount: {path: /home, src: /dev/sdz, fstype: ext4, state: ephemeral}}
- name: it is unmounted
  task: {ansible.posix.mount: {path: /home, state: unmounted}}
- name: it can't be mounted
  check: false
  task: {ansible.posix.mount: {path: DIR/data, src: /dev/no-such, fstype: ext4, state: mounted}}
- name: a setting of the kernel in its file
  task: {ansible.posix.sysctl: {name: vm.swappiness, value: "11", reload: false}}
- name: it goes from the file
  task: {ansible.posix.sysctl: {name: vm.swappiness, state: absent, reload: false}}
- name: SELinux, where the kernel has none
  files: {config: "# why\nSELINUX=disabled\nSELINUXTYPE=targeted\n"}
  task: {ansible.posix.selinux: {policy: targeted, state: permissive, configfile: DIR/config}, vars: &python {ansible_python_interpreter: /usr/bin/python3}}
- name: SELinux off
  files: {config: "SELINUX=enforcing\nSELINUXTYPE=targeted\n"}
  task: {ansible.posix.selinux: {state: disabled, configfile: DIR/config}, vars: *python}
- name: SELinux without its settings
  task: {ansible.posix.selinux: {state: disabled, configfile: DIR/config}, vars: *python}
- name: SELinux without a policy
  files: {config: "SELINUX=enforcing\nSELINUXTYPE=targeted\n"}
  task: {ansible.posix.selinux: {state: enforcing, configfile: DIR/config}, vars: *python}
  ignore: [msg]
- name: a key that apt trusts
  files: {key: "-----BEGIN PGP PUBLIC KEY BLOCK-----\n\nmDMEawHUgxYJKwYBBAHaRw8BAQdAm04H4sgAm+Ug9XDuwsJtjjUxSJpWN39R888X\nFRP5T3a0F3Rlc3QgPHRlc3RAZXhhbXBsZS5vcmc+iJYEExYIAD4WIQTjECByK8nj\n+z3tqLfbdb5KHWMUogUCawHUgwIbAwUJA8JnAAULCQgHAgYVCgkICwIEFgIDAQIe\nAQIXgAAKCRDbdb5KHWMUorRsAQCpqDS4m+YR+wU3g19DcP2qnVCv/Y04XANlk/0y\nFArCNAEAgWuFmvYHpMeS5FP+tQVx8z8rp3mD1vPpKhmCe9MC+g4=\n=ZKPg\n-----END PGP PUBLIC KEY BLOCK-----\n"}
  task: {apt_key: {file: DIR/key, keyring: /etc/apt/trusted.gpg.d/a.gpg}}
- name: a key that apt doesn't trust any more
  task: {apt_key: {id: 1D6314A2, keyring: /etc/apt/trusted.gpg.d/a.gpg, state: absent}}
  differs: apt-key leaves an empty keyring and a copy of the old one
