# What the API takes and gives. `kopsrun serve` shows it as JSON at /api/v1/openapi.json.
openapi: 3.1.0
info:
  title: kopsrun
  version: '1'
  description: Cluster status, backups, schedules and runs. Reading requires the viewer role. Changes require the operator role.
security:
- token: []
components:
  securitySchemes:
    token: {type: http, scheme: bearer}
  parameters:
    run:
      name: id
      in: path
      required: true
      schema: {type: string, pattern: '^[0-9]{8}-[0-9]{6}-[a-z0-9]{4}$'}
    schedule:
      name: name
      in: path
      required: true
      schema: {type: string, pattern: '^[A-Za-z0-9._-]{1,64}$'}
  responses:
    error:
      description: The request failed
      content:
        application/json:
          schema: {$ref: '#/components/schemas/error'}
    started:
      description: The command was started
      content:
        application/json:
          schema: {$ref: '#/components/schemas/started'}
    accepted:
      description: The request was accepted
      content:
        application/json:
          schema: {type: object}
  schemas:
    error:
      type: object
      required: [error]
      properties:
        error: {type: string}
    time: {type: string, format: date-time}
    started:
      type: object
      required: [run]
      properties:
        run: {type: [string, 'null'], description: 'The run ID, once the run has a record'}
        exit_code: {type: [integer, 'null'], description: Set if the command has already ended}
        said: {type: [string, 'null']}
    node:
      type: object
      required: [name, ready, roles, version]
      properties:
        name: {type: string}
        ready: {type: string, enum: ['True', 'False', Unknown]}
        roles: {type: array, items: {type: string}}
        version: {type: string}
        address: {type: string}
        zone: {type: string}
        cordoned: {type: [object, 'null']}
        taints: {type: array, items: {type: object}}
    kubernetes:
      type: [object, 'null']
      required: [version, nodes]
      properties:
        version: {type: string}
        through: {type: [string, 'null'], description: The host whose API server answered}
        nodes: {type: array, items: {$ref: '#/components/schemas/node'}}
    etcd:
      type: [object, 'null']
      required: [view]
      properties:
        view:
          type: object
          required: [members, leader, alarms, stale]
          properties:
            members: {type: array, items: {type: object}}
            cluster_id: {type: string, pattern: '^[0-9a-f]{1,16}$'}
            leader: {type: [string, 'null'], description: The leader's member ID in hexadecimal}
            alarms: {type: array, items: {type: string}}
            stale: {type: boolean, description: The member list was not confirmed by a quorum}
    line:
      type: object
      required: [id, line, by, started, seconds, state]
      properties:
        id: {type: string}
        line: {type: string, description: 'The command line, with secrets redacted'}
        by: {type: string}
        started: {$ref: '#/components/schemas/time'}
        seconds: {type: number}
        state: {type: string, enum: [running, killed, lost, done, refused, unwound, stuck, failed, interrupted]}
        plan_only: {type: boolean, description: The run only shows a plan}
        elsewhere: {type: boolean, description: The run is on another controller}
    backup:
      type: object
      required: [set, taken, verified, places]
      properties:
        set: {type: string}
        taken: {$ref: '#/components/schemas/time'}
        revision: {type: [integer, 'null']}
        verified: {type: [object, 'null'], description: The result of the restore drill that verified the backup}
        places: {type: array, items: {type: string}}
    schedule:
      type: object
      required: [name, run, at, tz, history]
      properties:
        name: {type: string}
        run: {type: string}
        at: {type: string}
        tz: {type: string}
        next: {type: [string, 'null'], format: date-time}
        running: {type: [string, 'null'], format: date-time}
        paused: {type: [string, 'null']}
        history: {type: array, items: {type: object}}
    operation:
      type: object
      required: [name, title, fields, plans]
      properties:
        name: {type: string}
        title: {type: string}
        about: {type: string}
        plans: {type: boolean}
        fields: {type: array, items: {type: object}}
paths:
  /api/v1/openapi.json:
    get:
      summary: Get this API description
      responses:
        '200': {description: OpenAPI, content: {application/json: {schema: {type: object}}}}
        default: {$ref: '#/components/responses/error'}
  /api/v1/status:
    get:
      summary: Get the latest cluster status
      responses:
        '200':
          description: Nodes, etcd, certificates, backups, runs and problems
          content:
            application/json:
              schema:
                type: object
                required: [at, problems]
                properties:
                  at: {$ref: '#/components/schemas/time'}
                  kubernetes: {$ref: '#/components/schemas/kubernetes'}
                  etcd: {$ref: '#/components/schemas/etcd'}
                  problems: {type: array, items: {type: string}}
                  advice: {type: array, items: {type: string}}
        default: {$ref: '#/components/responses/error'}
  /api/v1/nodes:
    get:
      summary: Get the Kubernetes version and the nodes
      responses:
        '200': {description: Nodes, content: {application/json: {schema: {$ref: '#/components/schemas/kubernetes'}}}}
        default: {$ref: '#/components/responses/error'}
  /api/v1/etcd:
    get:
      summary: List the etcd members
      responses:
        '200': {description: Members, content: {application/json: {schema: {$ref: '#/components/schemas/etcd'}}}}
        default: {$ref: '#/components/responses/error'}
  /api/v1/drift:
    get:
      summary: Show how the cluster differed from the inventory at the last comparison
      responses:
        '200':
          description: Drift
          content:
            application/json:
              schema:
                type: object
                required: [at, state, differences, problems, notes]
                properties:
                  at: {type: [string, 'null'], description: Null before the first comparison}
                  state: {type: string, enum: [unknown, in-line, drift]}
                  differences:
                    type: array
                    items:
                      type: object
                      required: [host, kind, text]
                      properties:
                        host: {type: string}
                        kind: {type: string, enum: [configure, create, join, relabel, remove, renew, upgrade]}
                        text: {type: string}
                  problems: {type: array, items: {type: string}, description: Nothing is applied while there is one}
                  notes: {type: array, items: {type: string}}
        default: {$ref: '#/components/responses/error'}
  /api/v1/certificates:
    get:
      summary: List control-plane and etcd certificates, earliest expiry first
      responses:
        '200':
          description: Certificates
          content:
            application/json:
              schema:
                type: object
                required: [certificates, unread]
                properties:
                  certificates: {type: array, items: {type: object}}
                  unread: {type: array}
        default: {$ref: '#/components/responses/error'}
  /api/v1/backups:
    get:
      summary: List backup sets, newest first
      responses:
        '200': {description: Backup sets, content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/backup'}}}}}
        default: {$ref: '#/components/responses/error'}
  /api/v1/operations:
    get:
      summary: List the operations that can be started
      responses:
        '200': {description: Operations with their fields, content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/operation'}}}}}
        default: {$ref: '#/components/responses/error'}
  /api/v1/runs:
    get:
      summary: List runs, newest first
      parameters:
      - {name: limit, in: query, required: false, schema: {type: integer, minimum: 0, maximum: 65535}}
      responses:
        '200': {description: Runs, content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/line'}}}}}
        default: {$ref: '#/components/responses/error'}
    post:
      summary: Start an operation or show its plan
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [operation]
              additionalProperties: false
              properties:
                operation: {type: string, description: A name from /operations}
                values: {type: object, additionalProperties: {type: string}, description: Values by field name}
                plan: {type: boolean, description: Only show what would be done}
      responses:
        '202': {$ref: '#/components/responses/started'}
        default: {$ref: '#/components/responses/error'}
  /api/v1/runs/{id}:
    parameters:
    - {$ref: '#/components/parameters/run'}
    get:
      summary: 'Get a run with its plan, tasks and result'
      responses:
        '200':
          description: The run
          content:
            application/json:
              schema:
                type: object
                required: [id, line, state, next]
                properties:
                  id: {type: string}
                  line: {type: string}
                  state: {type: string}
                  next: {type: array, items: {type: string}}
        default: {$ref: '#/components/responses/error'}
  /api/v1/runs/{id}/events:
    parameters:
    - {$ref: '#/components/parameters/run'}
    get:
      summary: Stream the events of a run until it ends
      responses:
        '200': {description: 'Server-sent events. Each data field is one event as JSON. The last event is named end', content: {text/event-stream: {schema: {type: object, properties: {id: {type: string}, event: {type: string}, data: {type: string}}}}}}
        default: {$ref: '#/components/responses/error'}
  /api/v1/runs/{id}/cancel:
    parameters:
    - {$ref: '#/components/parameters/run'}
    post:
      summary: Stop a run after its current step
      responses:
        '202': {$ref: '#/components/responses/accepted'}
        default: {$ref: '#/components/responses/error'}
  /api/v1/runs/{id}/resume:
    parameters:
    - {$ref: '#/components/parameters/run'}
    post:
      summary: Resume a run, even one that was interrupted on another controller
      responses:
        '202': {$ref: '#/components/responses/started'}
        default: {$ref: '#/components/responses/error'}
  /api/v1/schedules:
    get:
      summary: List schedules with their history
      responses:
        '200': {description: Schedules, content: {application/json: {schema: {type: array, items: {$ref: '#/components/schemas/schedule'}}}}}
        default: {$ref: '#/components/responses/error'}
  /api/v1/schedules/{name}/run:
    parameters:
    - {$ref: '#/components/parameters/schedule'}
    post:
      summary: Run a schedule now
      responses:
        '202': {$ref: '#/components/responses/accepted'}
        default: {$ref: '#/components/responses/error'}
  /api/v1/schedules/{name}/pause:
    parameters:
    - {$ref: '#/components/parameters/schedule'}
    post:
      summary: Pause a schedule until it is resumed
      requestBody:
        required: false
        content:
          application/json:
            schema: {type: object, additionalProperties: false, properties: {why: {type: string}}}
      responses:
        '202': {$ref: '#/components/responses/accepted'}
        default: {$ref: '#/components/responses/error'}
  /api/v1/schedules/{name}/resume:
    parameters:
    - {$ref: '#/components/parameters/schedule'}
    post:
      summary: Resume a paused schedule
      responses:
        '202': {$ref: '#/components/responses/accepted'}
        default: {$ref: '#/components/responses/error'}
  /api/v1/healing:
    get:
      summary: Get incidents, pauses and the leader (null if the healing status is not available)
      responses:
        '200': {description: Healing, content: {application/json: {schema: {type: [object, 'null']}}}}
        default: {$ref: '#/components/responses/error'}
  /api/v1/healing/pause:
    post:
      summary: Pause healing for all nodes or one node
      requestBody:
        required: false
        content:
          application/json:
            schema:
              type: object
              additionalProperties: false
              properties:
                node: {type: [string, 'null']}
                minutes: {type: [integer, 'null'], minimum: 0, maximum: 4294967295}
                why: {type: string}
      responses:
        '202': {$ref: '#/components/responses/accepted'}
        default: {$ref: '#/components/responses/error'}
  /api/v1/healing/resume:
    post:
      summary: Resume healing for all nodes or one node
      requestBody:
        required: false
        content:
          application/json:
            schema: {type: object, additionalProperties: false, properties: {node: {type: [string, 'null']}}}
      responses:
        '202': {$ref: '#/components/responses/accepted'}
        default: {$ref: '#/components/responses/error'}
