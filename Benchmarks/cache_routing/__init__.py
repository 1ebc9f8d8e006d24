"""The benchmarks `caches` and `caches-vllm`: how well routers use the prefix caches of their servers."""
