#include "job_files.h"

const char *const job_attach_program = (const char *)(const unsigned char[]) {
    #embed "../../Jobs/Attachment/attach.py" suffix(, 0)
};
