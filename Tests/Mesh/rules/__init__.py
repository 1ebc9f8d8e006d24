"""A site's rules: logins, access, data labels, quotas and queues."""
