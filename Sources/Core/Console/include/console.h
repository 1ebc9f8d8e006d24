// The static files of the console and of the users' page, embedded unchanged in the program.

/// The text of `Page/index.html`.
extern const char *_Nonnull const console_page;

/// The text of `Page/user/index.html`, the users' page.
extern const char *_Nonnull const console_user_page;

/// The text of a script, style or image in `Page`; NULL if there is no file of that name.
const char *_Nullable console_file(const char *_Nonnull name);
