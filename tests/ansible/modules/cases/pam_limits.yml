- name: a limit
  files: {l: "# limits\n"}
  task: {community.general.pam_limits: {domain: root, limit_type: soft, limit_item: nofile, value: "1024", dest: DIR/l}}
- name: no file
  task: {community.general.pam_limits: {domain: root, limit_type: soft, limit_item: nofile, value: "1024", dest: DIR/l}}
- name: a limit that is there
  files: {l: "root   soft nofile  1024\n"}
  task: {community.general.pam_limits: {domain: root, limit_type: soft, limit_item: nofile, value: "1024", dest: DIR/l}}
- name: a limit changes
  files: {l: "root   soft nofile  1024 # why\n*\thard\tcore\t0\n"}
  task: {community.general.pam_limits: {domain: root, limit_type: soft, limit_item: nofile, value: unlimited, comment: new, backup: true, dest: DIR/l}}
  ignore: [backup_file]
  differs: Ansible makes a backup also where nothing changes
- name: a comment comes
  files: {l: "root\tsoft\tnofile\t1024\n"}
  task: {community.general.pam_limits: {domain: root, limit_type: soft, limit_item: nofile, value: "1024", comment: new, dest: DIR/l}}
- name: the greater one counts
  files: {l: "root\tsoft\tnofile\t1024\n"}
  task: {community.general.pam_limits: {domain: root, limit_type: soft, limit_item: nofile, value: "512", use_max: true, dest: DIR/l}}
- name: the smaller one counts
  files: {l: "root\tsoft\tnofile\t1024\n"}
  task: {community.general.pam_limits: {domain: root, limit_type: soft, limit_item: nofile, value: "512", use_min: true, dest: DIR/l}}
- name: no limit is the greatest
  files: {l: "root\tsoft\tnofile\tunlimited\n"}
  task: {community.general.pam_limits: {domain: root, limit_type: soft, limit_item: nofile, value: "512", use_max: true, dest: DIR/l}}
- name: nice
  files: {l: ""}
  task: {community.general.pam_limits: {domain: "@users", limit_type: "-", limit_item: nice, value: "-5", dest: DIR/l}}
- name: a wrong value
  files: {l: ""}
  task: {community.general.pam_limits: {domain: root, limit_type: "-", limit_item: nofile, value: "-5", dest: DIR/l}}
  ignore: [msg]
