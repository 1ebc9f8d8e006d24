// The functions and endpoint configurations for Globus Compute, embedded unchanged in the program.

extern const char *_Nonnull const globus_inference_function;
extern const char *_Nonnull const globus_batch_function;
extern const char *_Nonnull const globus_status_function;
extern const char *_Nonnull const globus_slurm_template;
extern const char *_Nonnull const globus_pbs_template;
extern const char *_Nonnull const globus_login_template;
extern const char *_Nonnull const globus_jobs_template;
extern const char *_Nonnull const globus_user_environment;
