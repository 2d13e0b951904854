# Each task that becomes a user sees him as he is then, and leaves no process that keeps others from changing him.
# The Python of the tests may be in a directory that is closed to him.
- name: groups
  task: {shell: groupadd -f -g 4510 readers; groupadd -f -g 4511 writers}
- name: a user
  task: {user: {name: deployer, uid: 4500, shell: /bin/sh}}
- name: he works
  task: &who {shell: echo $(id) $HOME $SHELL, <<: &become {become: true, vars: {ansible_python_interpreter: /usr/bin/python3}}, become_user: deployer}
- name: he gets a group
  task: {user: {name: deployer, groups: readers, append: true}}
- name: he has it at once
  task: *who
- name: he works by su
  task: &su {command: id, <<: *become, become_user: deployer, become_method: su}
- name: he gets another group for it
  task: {command: usermod -G writers deployer}
- name: he has lost the first
  task: *who
- name: by su too
  task: *su
- name: he moves and gets another shell
  task: {user: {name: deployer, home: /home/moved, move_home: true, shell: /bin/bash}}
- name: his home is the new one
  task: *who
- name: a module writes to the new one
  task: {file: {path: ~/made, state: directory}, <<: *become, become_user: deployer}
- name: he gets another number and primary group
  task: {user: {name: deployer, uid: 4501, group: readers}}
- name: he has them
  task: *who
- name: items of a loop
  task: {command: "id {{ item }}", loop: [-u, -g], <<: *become, become_user: deployer}
  ignore: [results]
- name: a task of his fails
  task: {command: "false", <<: *become, become_user: deployer}
- name: no process is his
  task: {shell: "grep -ls '^Uid:.4501' /proc/[0-9]*/status | wc -l"}
- name: he is renamed
  task: {shell: id builder >/dev/null 2>&1 || usermod -l builder deployer}
- name: he works by his new name
  task: &builder {command: id, <<: *become, become_user: builder}
- name: he goes
  task: {user: {name: builder, state: absent, remove: true}}
  ignore: [stderr, stderr_lines]
- name: another one of his name
  task: {user: {name: builder, uid: 4502}}
- name: the other one works
  task: *builder
