# An endpoint of Globus Compute for one model on PBS Professional or OpenPBS: a job with vLLM on one node, and workers beside it that pass requests to
# it.
# `meshnode globus setup` fills it in. By hand, change what is in CAPITALS, the number of GPUs, and `walltime` with `drain_period`.
# Needs globus-compute-endpoint 4.8.0 and Python 3.10, or newer.

# The endpoint itself keeps running; jobs end after max_idletime.
idle_heartbeats_soft: 0

engine:
  type: GlobusComputeEngine
  # The model's id in node.json5, with "-" for all but letters, digits, "." and "_". The node finds the job by it.
  label: "LABEL"
  # Seconds after which the workers accept no new task: the walltime, less 30 minutes to load the model and 30 for the last responses.
  drain_period: 39600
  # Concurrent requests: `slots` of the backend in node.json5, and one spare. Workers mostly wait for I/O.
  max_workers_per_node: 33
  cores_per_worker: 0.1
  encrypted: true
  job_status_kwargs:
    # Seconds without a request after which a job is released: `jobIdleSeconds` of the backend in node.json5.
    max_idletime: 7200

  provider:
    type: PBSProProvider
    account: "ACCOUNT"
    queue: "QUEUE"
    cpus_per_node: 32
    select_options: ngpus=4
    # Such as: "#PBS -l filesystems=home:scratch"
    scheduler_options: ""
    walltime: "12:00:00"
    nodes_per_block: 1
    # The first request starts a job.
    init_blocks: 0
    min_blocks: 0
    max_blocks: 1

    # The environment needs globus-compute-endpoint and vllm. Each job makes its own key, which keeps other users of the node out.
    # Tasks can call only the servers that MESHNODE_SERVERS lists. The workers start when vLLM responds. When it
    # exits, the job ends, and its last output is reported as the reason for the model's failure.
    worker_init: |
      source ENVIRONMENT/bin/activate || exit 1
      export VLLM_API_KEY=$(od -An -N24 -tx1 /dev/urandom | tr -d ' \n')
      export MESHNODE_SERVERS="http://127.0.0.1:8000 VLLM_API_KEY"
      job=$BASHPID
      log="$HOME/vllm-$PBS_JOBID.log"
      (
        vllm serve MODEL --host 127.0.0.1 --port 8000 --tensor-parallel-size 4 > "$log" 2>&1
        echo "vLLM ended with status $?: $(tail -n 1 "$log")" >&2
        kill $job
      ) &
      until curl -fs --noproxy '*' --max-time 5 -o /dev/null http://127.0.0.1:8000/health; do
        [ $SECONDS -lt 1800 ] || { echo "vLLM did not answer within 30 minutes" >&2; exit 1; }
        sleep 2
      done
