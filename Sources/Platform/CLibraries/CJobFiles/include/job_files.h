// The programs that run in a scheduler's job and at a Globus Compute endpoint, embedded unchanged.

extern const char *_Nonnull const job_attach_program;
extern const char *_Nonnull const job_gpus_module;
extern const char *_Nonnull const job_background_module;
extern const char *_Nonnull const job_gpu_checks_module;
extern const char *_Nonnull const job_strays_module;
extern const char *_Nonnull const job_workers_module;
extern const char *_Nonnull const job_share_program;
extern const char *_Nonnull const job_globus_function;
