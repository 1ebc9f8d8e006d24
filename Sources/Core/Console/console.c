// In C, because `#embed` takes no time, while Swift compiles each byte of a resource as an expression.
#include "console.h"

#include <string.h>

#define TEXT (const char *)(const unsigned char[])

const char *const console_page = TEXT {
    #embed "Page/index.html" suffix(, 0)
};

const char *const console_user_page = TEXT {
    #embed "Page/user/index.html" suffix(, 0)
};

static const struct {
    const char *name, *text;
} files[] = {
    {"base.css", TEXT {
        #embed "Page/base.css" suffix(, 0)
    }},
    {"batch.js", TEXT {
        #embed "Page/batch.js" suffix(, 0)
    }},
    {"batches.js", TEXT {
        #embed "Page/batches.js" suffix(, 0)
    }},
    {"blocks.js", TEXT {
        #embed "Page/blocks.js" suffix(, 0)
    }},
    {"chart.js", TEXT {
        #embed "Page/chart.js" suffix(, 0)
    }},
    {"chat.js", TEXT {
        #embed "Page/chat.js" suffix(, 0)
    }},
    {"dialog.js", TEXT {
        #embed "Page/dialog.js" suffix(, 0)
    }},
    {"dom.js", TEXT {
        #embed "Page/dom.js" suffix(, 0)
    }},
    {"federation.js", TEXT {
        #embed "Page/federation.js" suffix(, 0)
    }},
    {"format.js", TEXT {
        #embed "Page/format.js" suffix(, 0)
    }},
    {"icon.svg", TEXT {
        #embed "Page/icon.svg" suffix(, 0)
    }},
    {"jobs.js", TEXT {
        #embed "Page/jobs.js" suffix(, 0)
    }},
    {"known.js", TEXT {
        #embed "Page/known.js" suffix(, 0)
    }},
    {"log.js", TEXT {
        #embed "Page/log.js" suffix(, 0)
    }},
    {"main.js", TEXT {
        #embed "Page/main.js" suffix(, 0)
    }},
    {"map.css", TEXT {
        #embed "Page/map.css" suffix(, 0)
    }},
    {"map.js", TEXT {
        #embed "Page/map.js" suffix(, 0)
    }},
    {"markdown.js", TEXT {
        #embed "Page/markdown.js" suffix(, 0)
    }},
    {"marks.js", TEXT {
        #embed "Page/marks.js" suffix(, 0)
    }},
    {"mesh.js", TEXT {
        #embed "Page/mesh.js" suffix(, 0)
    }},
    {"model.js", TEXT {
        #embed "Page/model.js" suffix(, 0)
    }},
    {"models.js", TEXT {
        #embed "Page/models.js" suffix(, 0)
    }},
    {"node.js", TEXT {
        #embed "Page/node.js" suffix(, 0)
    }},
    {"overview.js", TEXT {
        #embed "Page/overview.js" suffix(, 0)
    }},
    {"parts.css", TEXT {
        #embed "Page/parts.css" suffix(, 0)
    }},
    {"parts.js", TEXT {
        #embed "Page/parts.js" suffix(, 0)
    }},
    {"places.js", TEXT {
        #embed "Page/places.js" suffix(, 0)
    }},
    {"request.js", TEXT {
        #embed "Page/request.js" suffix(, 0)
    }},
    {"requests.js", TEXT {
        #embed "Page/requests.js" suffix(, 0)
    }},
    {"router.js", TEXT {
        #embed "Page/router.js" suffix(, 0)
    }},
    {"site-usage.js", TEXT {
        #embed "Page/site-usage.js" suffix(, 0)
    }},
    {"site.js", TEXT {
        #embed "Page/site.js" suffix(, 0)
    }},
    {"sites.js", TEXT {
        #embed "Page/sites.js" suffix(, 0)
    }},
    {"snippet.js", TEXT {
        #embed "Page/snippet.js" suffix(, 0)
    }},
    {"stream.js", TEXT {
        #embed "Page/stream.js" suffix(, 0)
    }},
    {"troubles.js", TEXT {
        #embed "Page/troubles.js" suffix(, 0)
    }},
    {"try.js", TEXT {
        #embed "Page/try.js" suffix(, 0)
    }},
    {"usage.js", TEXT {
        #embed "Page/usage.js" suffix(, 0)
    }},
    {"user/answers.js", TEXT {
        #embed "Page/user/answers.js" suffix(, 0)
    }},
    {"user/batches.js", TEXT {
        #embed "Page/user/batches.js" suffix(, 0)
    }},
    {"user/catalog.js", TEXT {
        #embed "Page/user/catalog.js" suffix(, 0)
    }},
    {"user/certificate.js", TEXT {
        #embed "Page/user/certificate.js" suffix(, 0)
    }},
    {"user/chats.js", TEXT {
        #embed "Page/user/chats.js" suffix(, 0)
    }},
    {"user/columns.js", TEXT {
        #embed "Page/user/columns.js" suffix(, 0)
    }},
    {"user/help.js", TEXT {
        #embed "Page/user/help.js" suffix(, 0)
    }},
    {"user/keys.js", TEXT {
        #embed "Page/user/keys.js" suffix(, 0)
    }},
    {"user/labels.js", TEXT {
        #embed "Page/user/labels.js" suffix(, 0)
    }},
    {"user/main.js", TEXT {
        #embed "Page/user/main.js" suffix(, 0)
    }},
    {"user/model.js", TEXT {
        #embed "Page/user/model.js" suffix(, 0)
    }},
    {"user/models.js", TEXT {
        #embed "Page/user/models.js" suffix(, 0)
    }},
    {"user/page.css", TEXT {
        #embed "Page/user/page.css" suffix(, 0)
    }},
    {"user/reading.js", TEXT {
        #embed "Page/user/reading.js" suffix(, 0)
    }},
    {"user/result-rows.js", TEXT {
        #embed "Page/user/result-rows.js" suffix(, 0)
    }},
    {"user/session.js", TEXT {
        #embed "Page/user/session.js" suffix(, 0)
    }},
    {"user/table-form.js", TEXT {
        #embed "Page/user/table-form.js" suffix(, 0)
    }},
    {"user/table.js", TEXT {
        #embed "Page/user/table.js" suffix(, 0)
    }},
    {"user/uploads.js", TEXT {
        #embed "Page/user/uploads.js" suffix(, 0)
    }},
    {"user/usage.js", TEXT {
        #embed "Page/user/usage.js" suffix(, 0)
    }},
    {"user/welcome.js", TEXT {
        #embed "Page/user/welcome.js" suffix(, 0)
    }},
    {"user/work.js", TEXT {
        #embed "Page/user/work.js" suffix(, 0)
    }},
    {"user/workbook/cell-types.js", TEXT {
        #embed "Page/user/workbook/cell-types.js" suffix(, 0)
    }},
    {"user/workbook/formats.js", TEXT {
        #embed "Page/user/workbook/formats.js" suffix(, 0)
    }},
    {"user/workbook/notes.js", TEXT {
        #embed "Page/user/workbook/notes.js" suffix(, 0)
    }},
    {"user/workbook/open.js", TEXT {
        #embed "Page/user/workbook/open.js" suffix(, 0)
    }},
    {"user/workbook/pieces.js", TEXT {
        #embed "Page/user/workbook/pieces.js" suffix(, 0)
    }},
    {"user/workbook/sheet.js", TEXT {
        #embed "Page/user/workbook/sheet.js" suffix(, 0)
    }},
    {"user/workbook/write.js", TEXT {
        #embed "Page/user/workbook/write.js" suffix(, 0)
    }},
    {"user/workbook/xml.js", TEXT {
        #embed "Page/user/workbook/xml.js" suffix(, 0)
    }},
    {"user/workbook/zip.js", TEXT {
        #embed "Page/user/workbook/zip.js" suffix(, 0)
    }},
    {"users.js", TEXT {
        #embed "Page/users.js" suffix(, 0)
    }},
    {"watch.js", TEXT {
        #embed "Page/watch.js" suffix(, 0)
    }},
    {"words.js", TEXT {
        #embed "Page/words.js" suffix(, 0)
    }},
};

const char *console_file(const char *name) {
    for (size_t index = 0; index < sizeof files / sizeof *files; index++) {
        if (strcmp(files[index].name, name) == 0) return files[index].text;
    }
    return NULL;
}
