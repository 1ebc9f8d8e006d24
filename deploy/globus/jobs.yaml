# An endpoint of Globus Compute on a login node, for `style: "job"` in node.json5. Its short tasks submit, list and cancel the jobs of
# models. One serves all models of a cluster.
# `meshnode globus setup` fills it in. By hand, change SCHEDULER to slurm or pbs.

idle_heartbeats_soft: 0

engine:
  type: GlobusComputeEngine
  # A command that hangs holds up one worker.
  max_workers_per_node: 4
  cores_per_worker: 0.1
  encrypted: true

  provider:
    type: LocalProvider
    init_blocks: 1
    min_blocks: 1
    max_blocks: 1
    # A job runs what the model's file in MESHNODE_JOBS says, and nothing that a task brings. No task may call a server from here.
    worker_init: |
      export MESHNODE_SCHEDULER=SCHEDULER MESHNODE_JOBS="$HOME/.meshnode/models"
      export MESHNODE_SERVERS=none
