# The systems whose copies kopsrun counts. A rule acts when the cluster serves its `resource`.
# docs/application-data.md explains the fields. Each expression sees one object as `item`.

Longhorn:
  resource: volumes.longhorn.io
  name: >-
    item.status.kubernetesStatus.namespace ~ '/' ~ item.status.kubernetesStatus.pvcName
    if item.status.kubernetesStatus.pvcName | default('') else item.metadata.name
  # A volume that was never used has no data, and none of its replicas was ever healthy. Longhorn sets
  # actualSize from the snapshots of a running engine, and keeps it while the volume is detached.
  skip_when: item.status.state == 'detached' and item.status.actualSize == 0
  wanted: item.spec.numberOfReplicas
  # "Not degraded" is too weak, because a volume that is being attached is `unknown` too.
  safe_when: >-
    [item.status.state, item.status.robustness] in [['attached', 'healthy'], ['detached', 'unknown']]
  status: item.status.state ~ ' and ' ~ item.status.robustness
  copies:
    resource: replicas.longhorn.io
    owner: item.spec.volumeName
    node: item.spec.nodeID
    # Longhorn clears both times before a rebuild, and sets healthyAt after it.
    healthy_when:
      - item.spec.healthyAt | default('') != ''
      - item.spec.failedAt | default('') == ''
  progress:
    resource: engines.longhorn.io
    owner: item.spec.volumeName
    percent: item.status.rebuildStatus | dict2items | map(attribute='value.progress') | min

Rook:
  resource: cephclusters.ceph.rook.io
  is_sharded: true
  note: Ceph spreads its copies over the OSDs, so only its own health shows whether data are safe
  safe_when:
    - item.status.ceph.health in ['HEALTH_OK', 'HEALTH_WARN']
    # With each of these, some data have too few copies, or none that works.
    - >-
      not item.status.ceph.details | default({}, true) | list
      | intersect(['PG_DEGRADED', 'PG_AVAILABILITY', 'PG_DAMAGED', 'OBJECT_UNFOUND', 'POOL_NO_REDUNDANCY'])
  # Rook itself sets `noout` during a drain, which Ceph reports with these two warnings.
  warnings: item.status.ceph.details | default({}, true) | list | difference(['OSDMAP_FLAGS', 'OSD_FLAGS'])
  # The rest of that message changes with each write of a client, which is no progress.
  status: >-
    item.status.ceph.details.PG_DEGRADED.message | default('') | regex_search('[0-9]+ pgs? degraded')
    or item.status.ceph.health
  checked_at: item.status.ceph.lastChecked
  copies:
    resource: pods
    selector: app in (rook-ceph-osd,rook-ceph-mon)
    roles:
      OSD: item.metadata.labels.app == 'rook-ceph-osd'
      monitor: item.metadata.labels.app == 'rook-ceph-mon'
    majorities: [monitor]

CloudNativePG:
  resource: clusters.postgresql.cnpg.io
  note: Kubernetes doesn't show whether PostgreSQL's replicas are up to date, so only Ready pods are counted
  wanted: item.spec.instances
  safe_when:
    - item.status.readyInstances | default(0) >= item.spec.instances
    - item.status.currentPrimary == item.status.targetPrimary
  status: item.status.phase
  copies:
    resource: pods
    selector: cnpg.io/podRole=instance
    owner: item.metadata.labels['cnpg.io/cluster']
    # A pod that somebody has made by hand with the same labels has no data.
    healthy_when: item.metadata.ownerReferences[0].kind == 'Cluster'
    # A replica stays Ready while its replication stands still. Older versions have only the label `role`.
    current_when: item.metadata.labels['cnpg.io/instanceRole'] | default(item.metadata.labels.role) == 'primary'

Strimzi:
  resource: kafkas.kafka.strimzi.io
  is_sharded: true
  note: Kubernetes doesn't show whether Kafka's partitions are in sync, so only Ready pods are counted
  copies:
    resource: pods
    selector: strimzi.io/kind=Kafka
    # Before 0.33, only this label distinguished the members from the operators and exporters.
    owner: >-
      item.metadata.labels['strimzi.io/cluster']
      if item.metadata.labels['strimzi.io/name'] is search('-(kafka|zookeeper)$') else none
    roles:
      # Before KRaft, each Kafka pod was a broker, and had no label that says so.
      broker:
        - item.metadata.labels['strimzi.io/name'] is search('-kafka$')
        - item.metadata.labels['strimzi.io/broker-role'] | default('true') == 'true'
      controller: item.metadata.labels['strimzi.io/controller-role'] | default('') == 'true'
      ZooKeeper: item.metadata.labels['strimzi.io/name'] is search('-zookeeper$')
    majorities: [controller, ZooKeeper]

Elasticsearch:
  resource: elasticsearches.elasticsearch.k8s.elastic.co
  is_sharded: true
  note: Elasticsearch spreads its copies over the pods, so only its own health shows whether data are safe
  wanted: item.spec.nodeSets | map(attribute='count') | sum
  safe_when: item.status.health == 'green'
  # This notices a cluster that was yellow at the start, and has become red.
  warnings: "['red'] if item.status.health | default('') == 'red' else []"
  status: item.status.health
  # The API doesn't show how far a recovery has come.
  timeout: 3600
  copies:
    resource: pods
    selector: elasticsearch.k8s.elastic.co/cluster-name
    owner: item.metadata.labels['elasticsearch.k8s.elastic.co/cluster-name']
    roles:
      master: item.metadata.labels['elasticsearch.k8s.elastic.co/node-master'] | default('') == 'true'
      # Each tier has a label of its own, such as node-data_hot.
      data pod: >-
        item.metadata.labels | dict2items | selectattr('key', 'match', 'elasticsearch.k8s.elastic.co/node-data')
        | selectattr('value', 'eq', 'true') | list | length > 0
    majorities: [master]
