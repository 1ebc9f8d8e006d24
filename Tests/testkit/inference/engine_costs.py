"""A model of what requests cost an engine like vLLM: a prefix cache, one prompt at a time, and answers in parallel."""

import collections
import dataclasses
import threading
import time

BYTES_PER_TOKEN = 4
BLOCK_TOKENS = 128
BLOCK_BYTES = BLOCK_TOKENS * BYTES_PER_TOKEN


@dataclasses.dataclass(frozen=True)
class Costs:
    cache_tokens: int = 1_000_000
    prompt_tokens_per_second: float = 7000
    token_seconds: float = 0.02
    #: With this many requests running, a token takes twice `token_seconds`.
    half_speed_requests: int = 64

    def faster(self, factor: float) -> "Costs":
        return dataclasses.replace(self, prompt_tokens_per_second=self.prompt_tokens_per_second * factor,
                                   token_seconds=self.token_seconds / factor)

    def combined(self, servers: int) -> "Costs":
        """One server with the memory and throughput of several."""
        return dataclasses.replace(self, cache_tokens=self.cache_tokens * servers,
                                   prompt_tokens_per_second=self.prompt_tokens_per_second * servers,
                                   half_speed_requests=self.half_speed_requests * servers)


class PrefixCache:
    """Evicts the least recently used block, and a prompt's end before its beginning."""

    def __init__(self, capacity_tokens: int):
        self._capacity_blocks = capacity_tokens // BLOCK_TOKENS
        self._blocks: collections.OrderedDict[int, None] = collections.OrderedDict()

    def insert(self, text: str, salt: str | None) -> int:
        """Returns how many tokens at the beginning of the text were cached already."""
        chain = []
        key = hash(salt)
        for end in range(BLOCK_BYTES, len(text) + 1, BLOCK_BYTES):
            key = hash((key, text[end - BLOCK_BYTES:end]))
            chain.append(key)
        hits = next((index for index, key in enumerate(chain) if key not in self._blocks), len(chain))
        for key in reversed(chain):
            self._blocks[key] = None
            self._blocks.move_to_end(key)
        while len(self._blocks) > self._capacity_blocks:
            self._blocks.popitem(last=False)
        return hits * BLOCK_TOKENS


class Decoder:
    """All running requests advance together, on a clock that counts tokens. Only the next to finish has a timer."""

    def __init__(self, costs: Costs):
        self._costs = costs
        self._lock = threading.Lock()
        #: The clock's value at which each running request ends.
        self._ends: dict[threading.Condition, float] = {}
        self._clock_tokens = 0.0
        self._generated_tokens = 0.0
        self._advanced_at = time.monotonic()

    @property
    def running(self) -> int:
        return len(self._ends)

    @property
    def generated_tokens(self) -> int:
        with self._lock:
            self._advance()
            return int(self._generated_tokens)

    def generate(self, tokens: int) -> None:
        """Blocks for as long as the tokens take."""
        request = threading.Condition(self._lock)
        with self._lock:
            self._advance()
            self._ends[request] = self._clock_tokens + tokens
            while (remaining := self._ends[request] - self._clock_tokens) > 0:
                request.wait(remaining * self._token_seconds() if request is self._next_to_finish() else None)
                self._advance()
            del self._ends[request]
            if self._ends:
                self._next_to_finish().notify()

    def _next_to_finish(self) -> threading.Condition:
        return min(self._ends, key=self._ends.__getitem__)

    def _token_seconds(self) -> float:
        return self._costs.token_seconds * (1 + self.running / self._costs.half_speed_requests)

    def _advance(self) -> None:
        now = time.monotonic()
        tokens = (now - self._advanced_at) / self._token_seconds()
        self._advanced_at = now
        self._clock_tokens += tokens
        self._generated_tokens += tokens * self.running
