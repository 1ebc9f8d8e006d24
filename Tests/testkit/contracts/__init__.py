"""What the API promises: the shapes of its responses, and what it does with each field of the SDKs."""
