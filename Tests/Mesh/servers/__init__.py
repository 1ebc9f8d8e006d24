"""A node and the inference servers, pools and services behind it."""
