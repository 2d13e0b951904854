- name: a rule with much in it
  task:
    iptables: {chain: INPUT, wait: "5", protocol: tcp, source: "!10.0.0.0/8", destination: 10.1.0.1, match: [tcp], tcp_flags: {flags: [SYN, ACK], flags_set: [SYN]}, in_interface: eth0, source_port: "1:2", destination_port: "80", ctstate: [NEW, ESTABLISHED], src_range: 10.0.0.1-10.0.0.2, dst_range: 10.0.0.3-10.0.0.4, limit: 5/second, limit_burst: "10", comment: why so, jump: ACCEPT}
- name: several ports
  task: {iptables: {chain: INPUT, protocol: tcp, destination_ports: ["80", "8081:8083"], jump: ACCEPT, comment: "it's \"so\""}}
- name: a rule in its place
  task: {iptables: {chain: INPUT, action: insert, rule_num: "2", protocol: icmp, icmp_type: "8", jump: ACCEPT}}
- name: a rule goes
  task: {iptables: {chain: INPUT, protocol: icmp, icmp_type: "8", jump: ACCEPT, state: absent}}
- name: to somewhere else
  task: {iptables: {table: nat, chain: PREROUTING, protocol: tcp, destination_port: "80", jump: DNAT, to_destination: "10.0.0.9:80"}}
- name: from somewhere else
  task: {iptables: {table: nat, chain: POSTROUTING, out_interface: eth1, jump: MASQUERADE}}
- name: whose packets
  task: {iptables: {chain: OUTPUT, uid_owner: root, gid_owner: adm, syn: match, protocol: tcp, jump: DROP}}
- name: the log
  task: {iptables: {chain: INPUT, log_prefix: "a b", log_level: info}}
- name: it is refused
  task: {iptables: {chain: INPUT, ctstate: NEW, protocol: tcp, reject_with: tcp-reset, syn: negate}}
- name: a chain
  task: {iptables: {chain: X, chain_management: true}}
- name: a rule in a new chain
  task: {iptables: {chain: Y, chain_management: true, jump: DROP}}
- name: IPv6
  task: {iptables: {ip_version: ipv6, chain: INPUT, source: "fd00::/8", jump: ACCEPT}}
- name: a policy
  task: {iptables: {chain: FORWARD, policy: DROP}}
- name: a chain goes
  task: {iptables: {chain: X, chain_management: true, state: absent}}
- name: a log with another target
  task: {iptables: {chain: INPUT, jump: ACCEPT, log_prefix: x}}
- name: neither chain nor flush
  task: {iptables: {jump: DROP}}
  ignore: [msg]
- name: what there is in the end
  task: {shell: "for t in filter nat; do iptables -t $t -S; done; ip6tables -S"}
  ignore: [delta, start, end]
- name: all rules of a table go
  task: {iptables: {flush: true, table: nat}}
