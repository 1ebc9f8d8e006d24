#include "job_files.h"

const char *const job_attach_program = (const char *)(const unsigned char[]) {
    #embed "../../../Capabilities/Schedulers/Attachment/attach.py" suffix(, 0)
};

const char *const job_gpus_module = (const char *)(const unsigned char[]) {
    #embed "../../../Capabilities/Schedulers/Attachment/gpus.py" suffix(, 0)
};

const char *const job_background_module = (const char *)(const unsigned char[]) {
    #embed "../../../Capabilities/Schedulers/Attachment/background.py" suffix(, 0)
};

const char *const job_gpu_checks_module = (const char *)(const unsigned char[]) {
    #embed "../../../Capabilities/Schedulers/Attachment/gpu_checks.py" suffix(, 0)
};

const char *const job_strays_module = (const char *)(const unsigned char[]) {
    #embed "../../../Capabilities/Schedulers/Attachment/strays.py" suffix(, 0)
};

const char *const job_workers_module = (const char *)(const unsigned char[]) {
    #embed "../../../Capabilities/Schedulers/Attachment/workers.py" suffix(, 0)
};

const char *const job_share_program = (const char *)(const unsigned char[]) {
    #embed "../../../Capabilities/Schedulers/Attachment/share.py" suffix(, 0)
};

const char *const job_globus_function = (const char *)(const unsigned char[]) {
    #embed "../../../Capabilities/Schedulers/Launchers/jobs.py" suffix(, 0)
};
