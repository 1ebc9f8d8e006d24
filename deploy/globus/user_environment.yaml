# Variables of an endpoint's tasks and jobs, for `globus-compute-endpoint configure --user-env-config`.
# Only the agent needs the site's credentials. Without these lines, sbatch would hand them to every job.
GLOBUS_COMPUTE_CLIENT_ID: ""
GLOBUS_COMPUTE_CLIENT_SECRET: ""
