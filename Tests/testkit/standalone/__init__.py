"""Stand-ins that other processes run by their path or their text, such as in a job.

Those processes do not have this package on their import path, so each file uses only the standard library.
"""

import pathlib

STANDALONE = pathlib.Path(__file__).resolve().parent
