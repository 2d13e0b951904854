- name: a repository of packages for rpm, and nothing installed
  task:
    shell:
      cmd: |
        set -e
        for dir in /var/lib/rpm /var/lib/dnf /var/cache/dnf /var/log /opt; do mkdir -p $dir; mount -t tmpfs none $dir; done
        mkdir -p /etc/rpm /etc/dnf /etc/yum.repos.d; echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros
        printf '[main]\ngpgcheck=0\nbest=True\n' >/etc/dnf/dnf.conf
        printf '[kr]\nname=kr\nbaseurl=file:///opt/repo\ngpgcheck=0\n' >/etc/yum.repos.d/kr.repo
        cd /opt; export SOURCE_DATE_EPOCH=1600000000
        make() { # name version fields script
          { printf 'Name: %s\nVersion: %s\nRelease: 1\nSummary: a\nLicense: none\nBuildArch: noarch\n' $1 $2; printf "$3"
            printf '%%description\na\n%%install\nmkdir -p %%{buildroot}/opt/files; echo %s >%%{buildroot}/opt/files/%s\n' $2 $1
            printf '%s\n%%files\n/opt/files/%s\n' "$4" $1; } >$1.spec
          rpmbuild -bb --quiet --define "_topdir /opt/build" --define "_rpmdir /opt/repo" --define "_buildhost a" \
            --define "use_source_date_epoch_as_buildtime 1" --define "clamp_mtime_to_source_date_epoch 1" $1.spec
        }
        make kr-a 1.0; make kr-a 1.1; make kr-a 2.0; make kr-lib 1.0; make kr-b 1.0 'Requires: kr-lib\n'
        make kr-rec 1.0 'Recommends: kr-lib\n'; make kr-conflict 1.0 'Conflicts: kr-a\n'; make kr-virt 1.0 'Provides: kr-thing\n'
        make kr-bad 1.0 '' "$(printf '%%pre -p <lua>\nerror("no")')"
        createrepo_c -q repo
      creates: /opt/repo/repodata
  check: false
  ignore: [cmd, delta, stderr, stderr_lines]
- name: a version
  task: {dnf: {name: kr-a-1.0, use_backend: dnf4}, vars: &python {ansible_python_interpreter: /usr/bin/python3}}
- name: the newest of what is there
  task: {dnf: {name: [kr-a, kr-b], state: latest, update_only: true, use_backend: dnf4}, vars: *python}
- name: an older version, unasked
  task: {dnf: {name: kr-a-1.0, use_backend: dnf4}, vars: *python}
- name: an older version
  task: {dnf: {name: kr-a-1.1, allow_downgrade: true, use_backend: dnf4}, vars: *python}
  ignore: [results]
- name: with what it needs
  task: {dnf: {name: kr-b, use_backend: dnf4}, vars: *python}
  ignore: [results]
- name: what is needed goes with who needs it
  task: {dnf: {name: kr-lib, state: absent, use_backend: dnf4}, vars: *python}
  ignore: [results]
- name: without what is recommended
  task: {dnf: {name: kr-rec, install_weak_deps: false, use_backend: dnf4}, vars: *python}
- name: what another name provides, and what provides a file
  task: {dnf: {name: [kr-thing, /opt/files/kr-lib], use_backend: dnf4}, vars: *python}
  ignore: [results]
- name: a file of the host
  task: {dnf: {name: /opt/repo/noarch/kr-b-1.0-1.noarch.rpm, disable_gpg_check: true, use_backend: dnf4}, vars: *python}
- name: several by a pattern
  task: {dnf: {name: 'kr-[bl]*', state: absent, use_backend: dnf4}, vars: *python}
  ignore: [results]
- name: one that there isn't
  task: {dnf: {name: kr-none, use_backend: dnf4}, vars: *python}
- name: one that can't be beside another
  task: {dnf: {name: kr-conflict, use_backend: dnf4}, vars: *python}
  ignore: [msg]
- name: one that can't be beside another, which goes
  task: {dnf: {name: kr-conflict, allowerasing: true, use_backend: dnf4}, vars: *python}
  ignore: [results]
- name: one whose script fails
  task: {dnf: {name: kr-bad, use_backend: dnf4}, vars: *python}
  ignore: [msg]
- name: only fetched
  task: {dnf: {name: kr-b, download_only: true, download_dir: DIR/d, use_backend: dnf4}, vars: *python}
  ignore: [results]
- name: another root
  task: {dnf: {name: kr-lib, installroot: /opt/root, releasever: '9', disable_gpg_check: true, use_backend: dnf4}, vars: *python}
- name: what could be newer
  task: {dnf: {list: updates, use_backend: dnf4}, vars: *python}
- name: one package
  task: {dnf: {list: kr-a, use_backend: dnf4}, vars: *python}
  ignore: [results]
- name: all packages as facts
  task: {package_facts: {manager: rpm}, vars: *python}
- name: a key
  files:
    key: &key |
      -----BEGIN PGP PUBLIC KEY BLOCK-----

      mDMEawHUgxYJKwYBBAHaRw8BAQdAm04H4sgAm+Ug9XDuwsJtjjUxSJpWN39R888X
      FRP5T3a0F3Rlc3QgPHRlc3RAZXhhbXBsZS5vcmc+iJYEExYIAD4WIQTjECByK8nj
      +z3tqLfbdb5KHWMUogUCawHUgwIbAwUJA8JnAAULCQgHAgYVCgkICwIEFgIDAQIe
      AQIXgAAKCRDbdb5KHWMUorRsAQCpqDS4m+YR+wU3g19DcP2qnVCv/Y04XANlk/0y
      FArCNAEAgWuFmvYHpMeS5FP+tQVx8z8rp3mD1vPpKhmCe9MC+g4=
      =ZKPg
      -----END PGP PUBLIC KEY BLOCK-----
  task: {rpm_key: {key: DIR/key, fingerprint: E31020722BC9E3FB3DEDA8B7DB75BE4A1D6314A2}}
- name: a key with another fingerprint
  files: {key: *key}
  task: {rpm_key: {key: DIR/key, fingerprint: AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA}}
- name: the key goes by its number
  task: {rpm_key: {key: 1D6314A2, state: absent}}
- name: a repository whose packages must be signed
  task: {yum_repository: {name: other, description: other, baseurl: "file:///opt/repo"}}
- name: a package that isn't signed
  task: {yum: {name: kr-lib, disablerepo: kr, use_backend: dnf4}, vars: *python}
  differs: Ansible's check mode doesn't look for signatures
- name: all that is installed in the end
  task: {shell: "rpm -qa | sort; ls /opt/files"}
  ignore: [delta, start, end]
