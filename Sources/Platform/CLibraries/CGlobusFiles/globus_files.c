// In C, because `#embed` takes no time, while Swift compiles each byte of a resource as an expression.
#include "globus_files.h"

#define TEXT (const char *)(const unsigned char[])

const char *const globus_inference_function = TEXT {
    #embed "../../Globus/Functions/inference.py" suffix(, 0)
};

const char *const globus_batch_function = TEXT {
    #embed "../../Globus/Functions/batch.py" suffix(, 0)
};

const char *const globus_status_function = TEXT {
    #embed "../../Globus/Functions/status.py" suffix(, 0)
};

const char *const globus_slurm_template = TEXT {
    #embed "../../../../deploy/globus/slurm.yaml" suffix(, 0)
};

const char *const globus_pbs_template = TEXT {
    #embed "../../../../deploy/globus/pbs.yaml" suffix(, 0)
};

const char *const globus_login_template = TEXT {
    #embed "../../../../deploy/globus/login.yaml" suffix(, 0)
};

const char *const globus_jobs_template = TEXT {
    #embed "../../../../deploy/globus/jobs.yaml" suffix(, 0)
};

const char *const globus_user_environment = TEXT {
    #embed "../../../../deploy/globus/user_environment.yaml" suffix(, 0)
};
