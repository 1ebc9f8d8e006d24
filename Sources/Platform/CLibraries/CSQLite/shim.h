#pragma once
// SQLite 3.37 or later. The macros that Swift cannot import, one inline function each.
#include <sqlite3.h>

static inline sqlite3_destructor_type mesh_sqlite_transient(void) { return SQLITE_TRANSIENT; }

// sqlite3_db_config takes other arguments for each setting.
static inline int mesh_sqlite_lookaside(sqlite3 *database, int size, int count) {
    return sqlite3_db_config(database, SQLITE_DBCONFIG_LOOKASIDE, (void *)0, size, count);
}
