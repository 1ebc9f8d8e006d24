// The static files of the web console, embedded unchanged in the program.

/// The text of `Page/index.html`.
extern const char *_Nonnull const console_page;

/// The text of a script, style or image in `Page`; NULL if there is no file of that name.
const char *_Nullable console_file(const char *_Nonnull name);
