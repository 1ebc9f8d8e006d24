# An endpoint of Globus Compute on a login node, for `status.endpoint` in node.json5. It asks the scheduler for the state of the models'
# jobs and submits none. One serves all models of a cluster.

idle_heartbeats_soft: 0

engine:
  type: GlobusComputeEngine
  max_workers_per_node: 1
  encrypted: true

  provider:
    type: LocalProvider
    init_blocks: 1
    min_blocks: 1
    max_blocks: 1
    # No task may call a server from here.
    worker_init: export MESHNODE_SERVERS=none
