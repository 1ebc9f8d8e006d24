"""A stand-in for vLLM's scheduler. It runs no model: it only waits as long as each step would take.

Each step writes one token of every running answer, and reads prompts up to a budget of tokens. Running requests and the
prefix cache share the KV memory. If that is short, the youngest request is preempted and read again later.
"""

from __future__ import annotations

import asyncio
import collections
import dataclasses
import itertools
import math
from collections.abc import Callable, Hashable

BYTES_PER_TOKEN = 4
#: vLLM has 16. Larger blocks are cheaper to count.
BLOCK_TOKENS = 64


@dataclasses.dataclass(frozen=True)
class Hardware:
    """By default Llama 3.3 70B on four H100s. The first three times are the fit of the simulator BLIS (inference-sim).
    The fourth, and the memory, follow from the GPUs' data sheet."""

    step_seconds: float = 12.6e-3
    prompt_token_seconds: float = 76.4e-6
    answer_seconds: float = 66.8e-6
    context_token_seconds: float = 24.5e-9
    memory_tokens: int = 400_000
    #: vLLM's defaults on an H100.
    step_tokens: int = 8192
    max_running: int = 1024


class Sequence:
    """A prompt and its answer. `on_token` is called after each token."""

    _numbers = itertools.count()

    def __init__(self, text: str, salt: str | None, answer_tokens: int, on_token: Callable[[Sequence], None]):
        self.number = next(self._numbers)
        self.prompt_tokens = max(len(text) // BYTES_PER_TOKEN, 1)
        self.answer_tokens = answer_tokens
        self.on_token = on_token
        self.length = self.prompt_tokens
        self.computed = 0
        self.blocks = 0
        self.is_over = False
        self._hashes = []
        key = hash(salt)
        block_bytes = BLOCK_TOKENS * BYTES_PER_TOKEN
        for end in range(block_bytes, len(text) + 1, block_bytes):
            key = hash((key, text[end - block_bytes:end]))
            self._hashes.append(key)

    @property
    def written(self) -> int:
        return self.length - self.prompt_tokens

    def block_key(self, index: int) -> Hashable:
        return self._hashes[index] if index < len(self._hashes) else (self.number, index)


class Memory:
    """A block that no sequence uses keeps its content, until it is the least recently used and another is needed."""

    def __init__(self, tokens: int):
        self._size = tokens // BLOCK_TOKENS
        self._users: dict[Hashable, int] = {}
        self._idle: collections.OrderedDict[Hashable, bool] = collections.OrderedDict()

    @property
    def used_share(self) -> float:
        return len(self._users) / self._size

    @property
    def _free(self) -> int:
        return self._size - len(self._users)

    def cached_tokens(self, sequence: Sequence) -> int:
        def is_cached(key: Hashable) -> bool:
            return key in self._users or key in self._idle

        keys = map(sequence.block_key, range((sequence.length - 1) // BLOCK_TOKENS))
        return BLOCK_TOKENS * len(list(itertools.takewhile(is_cached, keys)))

    def fits(self, sequence: Sequence) -> bool:
        blocks = range(math.ceil(sequence.length / BLOCK_TOKENS))
        return sum(sequence.block_key(index) not in self._users for index in blocks) <= self._free

    def grow(self, sequence: Sequence, tokens: int) -> bool:
        """Returns false if the memory is full."""
        while sequence.blocks * BLOCK_TOKENS < tokens:
            key = sequence.block_key(sequence.blocks)
            if key not in self._users:
                if not self._free:
                    return False
                was_idle = self._idle.pop(key, False)
                if not was_idle and len(self._idle) >= self._free:
                    self._idle.popitem(last=False)
            self._users[key] = self._users.get(key, 0) + 1
            sequence.blocks += 1
        return True

    def release(self, sequence: Sequence) -> None:
        for key in map(sequence.block_key, reversed(range(sequence.blocks))):
            self._users[key] -= 1
            if not self._users[key]:
                del self._users[key]
                self._idle[key] = True
        sequence.blocks = 0


class Engine:
    """Use it on one event loop."""

    def __init__(self, hardware: Hardware):
        self.hardware = hardware
        self.memory = Memory(hardware.memory_tokens)
        self.running: list[Sequence] = []
        self.waiting: collections.deque[Sequence] = collections.deque()
        #: vLLM updates its gauge after it has planned a step, so that lacks the requests which arrive during the step.
        self.reported_waiting = 0
        self.written_tokens = 0
        self.preemptions = 0
        self._is_stepping = False

    def add(self, sequence: Sequence) -> None:
        self.waiting.append(sequence)
        if not self._is_stepping:
            self._begin_step(asyncio.get_running_loop().time())

    def abort(self, sequence: Sequence) -> None:
        if sequence.is_over:
            return
        sequence.is_over = True
        self.memory.release(sequence)
        (self.running if sequence in self.running else self.waiting).remove(sequence)

    def _begin_step(self, now: float) -> None:
        preemptions = self.preemptions
        chunks = self._continue_running()
        if self.preemptions == preemptions:
            chunks += self._admit_waiting(self.hardware.step_tokens - sum(tokens for _, tokens in chunks))
        self.reported_waiting = len(self.waiting)
        self._is_stepping = bool(self.running or self.waiting)
        if self._is_stepping:
            end = now + self._step_seconds(chunks)
            due = [sequence for sequence, _ in chunks if sequence.computed == sequence.length]
            asyncio.get_running_loop().call_at(end, self._end_step, due, end)

    def _continue_running(self) -> list[tuple[Sequence, int]]:
        """Returns the tokens that each sequence computes."""
        chunks = []
        budget = self.hardware.step_tokens
        for sequence in self.running:
            tokens = min(sequence.length - sequence.computed, budget)
            if not tokens or not self._make_room(sequence, sequence.computed + tokens):
                break
            budget -= tokens
            sequence.computed += tokens
            chunks.append((sequence, tokens))
        return chunks

    def _make_room(self, sequence: Sequence, tokens: int) -> bool:
        """Preempts the youngest sequences. Returns false if that has reached this one."""
        while not self.memory.grow(sequence, tokens):
            youngest = self.running.pop()
            self.memory.release(youngest)
            youngest.computed = 0
            self.waiting.appendleft(youngest)
            self.preemptions += 1
            if youngest is sequence:
                return False
        return True

    def _admit_waiting(self, budget: int) -> list[tuple[Sequence, int]]:
        chunks = []
        while self.waiting and budget and len(self.running) < self.hardware.max_running:
            sequence = self.waiting[0]
            if not self.memory.fits(sequence):
                break
            cached = self.memory.cached_tokens(sequence)
            sequence.computed = min(sequence.length, cached + budget)
            self.memory.grow(sequence, sequence.computed)
            budget -= sequence.computed - cached
            self.running.append(self.waiting.popleft())
            chunks.append((sequence, sequence.computed - cached))
        return chunks

    def _step_seconds(self, chunks: list[tuple[Sequence, int]]) -> float:
        hardware = self.hardware
        seconds = hardware.step_seconds
        for sequence, tokens in chunks:
            if tokens == 1:
                seconds += hardware.answer_seconds + hardware.context_token_seconds * sequence.length
            else:
                seconds += hardware.prompt_token_seconds * tokens
        return seconds

    def _end_step(self, due: list[Sequence], now: float) -> None:
        for sequence in due:
            if sequence.is_over:
                continue
            sequence.length += 1
            self.written_tokens += 1
            if sequence.written >= sequence.answer_tokens:
                sequence.is_over = True
                self.running.remove(sequence)
                self.memory.release(sequence)
            sequence.on_token(sequence)
        self._begin_step(now)
