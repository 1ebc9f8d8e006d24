// The program that runs in a scheduler's job, embedded unchanged.

extern const char *_Nonnull const job_attach_program;
