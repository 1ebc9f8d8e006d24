# An endpoint of Globus Compute for one model on PBS Professional or OpenPBS: a job with vLLM on one node, and workers beside it that pass requests to
# it.
# `meshnode globus setup` fills it in. By hand, change what is in CAPITALS, the numbers of GPUs and cores, and `walltime` with
# `drain_period` and MESHNODE_SUCCESSOR_AT.
# Needs globus-compute-endpoint 4.8.0 and Python 3.10, or newer. PBS must have `job_history_enable`, or Parsl never sees a job end.

# The endpoint itself keeps running; jobs end after max_idletime.
idle_heartbeats_soft: 0

engine:
  type: GlobusComputeEngine
  # The model's id in node.json5, with "-" for all but letters, digits, "." and "_". The node finds the job by it.
  label: "LABEL"
  # Seconds after which the workers accept no new task: the walltime, less 30 minutes to load the model and 30 for the last responses.
  drain_period: 39600
  # Concurrent requests, and one spare. The node learns this number from its tasks. Workers mostly wait for I/O.
  max_workers_per_node: 33
  cores_per_worker: 0.1
  encrypted: true
  # Tasks stay in the folder that worker_init makes for the job. So `unix:/proc/self/cwd/vllm.sock` is each job's own server.
  working_dir: /proc/self/cwd
  job_status_kwargs:
    # Seconds without a request after which a job is released: `jobIdleSeconds` of the backend in node.json5.
    max_idletime: 7200
    strategy_period: 1

  provider:
    type: PBSProProvider
    account: "ACCOUNT"
    queue: "QUEUE"
    cpus_per_node: 16
    select_options: ngpus=4
    # Such as: "#PBS -l filesystems=home:scratch"
    scheduler_options: ""
    walltime: "12:00:00"
    nodes_per_block: 1
    # The first request starts a job.
    init_blocks: 0
    min_blocks: 0
    # The second job is only ever a successor. Parsl submits it when more than 110 tasks (the workers divided by `parallelism`) are
    # outstanding, which a node brings about for a few seconds.
    max_blocks: 2
    parallelism: 0.3

    # The environment needs globus-compute-endpoint and vllm. Only the job's user can reach vLLM's socket, and tasks can call only the
    # servers that MESHNODE_SERVERS lists. The workers start when vLLM responds, and the job ends with it. If vLLM does not start, the
    # workers get a minute to return the reason to all waiting tasks, for which Parsl would otherwise submit job after job.
    # For tools, vLLM needs --enable-auto-tool-choice and --tool-call-parser NAME.
    worker_init: |
      unset GLOBUS_COMPUTE_CLIENT_SECRET
      source ENVIRONMENT/bin/activate || exit 1
      folder=$(mktemp -d /tmp/meshnode-XXXXXXXX) && cd "$folder" || exit 1
      trap 'rm -rf "$folder"' EXIT
      export VLLM_API_KEY=$(od -An -N24 -tx1 /dev/urandom | tr -d ' \n')
      export MESHNODE_SERVERS="unix:/proc/self/cwd/vllm.sock VLLM_API_KEY"
      log="$HOME/vllm-$PBS_JOBID.log"
      (cd "$HOME" && exec vllm serve MODEL --uds "$folder/vllm.sock" --tensor-parallel-size 4) > "$log" 2>&1 &
      server=$!
      until curl -fs --noproxy '*' --max-time 5 -o /dev/null --unix-socket vllm.sock http://localhost/health; do
        if ! kill -0 $server 2>/dev/null; then
          wait $server
          export MESHNODE_FAILURE="vLLM ended with status $?: $(grep -m 1 -o '[A-Za-z.]*Error: .*' "$log" || tail -n 1 "$log")"
          break
        elif [ $SECONDS -ge 1800 ]; then
          kill -KILL $server
          export MESHNODE_FAILURE="vLLM did not answer within 30 minutes"
          break
        fi
        sleep 2
      done
      # Half an hour before `drain_period` ends, a request brings the next job.
      export MESHNODE_SUCCESSOR_AT=$(( $(date +%s) + 37800 ))
      job=$BASHPID
      (
        [ -z "$MESHNODE_FAILURE" ] || sleep 60
        while kill -0 $server 2>/dev/null; do sleep 1; done
        kill $job
      ) &
