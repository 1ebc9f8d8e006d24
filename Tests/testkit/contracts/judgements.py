"""The terms in which `judged_messages` and `judged_openai` say what a node does with each field of an SDK's requests.

A judgement has a sample of the field's value, so that a test can send it. It covers all that is nested in the field.
"""

import collections
import dataclasses
import typing
from collections.abc import Callable, Iterator

import typing_extensions


@dataclasses.dataclass
class Judgement:
    sample: object
    #: Other members of the same object, without which the field has no effect.
    beside: dict = dataclasses.field(default_factory=dict)


class Translated(Judgement):
    """It changes the chat completion. A server's own route might ignore it, so it is not sent there."""


class Supported(Judgement):
    """It changes the chat completion, and real servers also read it on their own route."""


class Passed(Judgement):
    """The server gets it unchanged."""


class Ignored(Judgement):
    """The request means the same without it, or the manual lists it as dropped."""


class Refused(Judgement):
    """It gets 400, with its name."""


@dataclasses.dataclass
class Elsewhere:
    """The entry node acts on it, or it is not part of the body."""

    reason: str


@dataclasses.dataclass(eq=False)
class Object:
    #: A valid value, to which each sample is added.
    example: dict
    #: A field may have a list of judgements, for different values.
    fields: dict


@dataclasses.dataclass(eq=False)
class Kinds:
    """A union. The sample of a kind that is judged as a whole needs no `key`."""

    kinds: dict[str, Object | Judgement | Elsewhere]
    key: str = "type"


@dataclasses.dataclass
class Nested:
    """A field whose parts are judged one by one."""

    shape: Object | Kinds
    #: Makes the field's value from one part, or from none. A value of None omits the field.
    place: Callable[..., object] = lambda part=None: part


def listed(shape: Object | Kinds, before: list | None = None, after: list | None = None) -> Nested:
    return Nested(shape, lambda *part: [*(before or []), *part, *(after or [])])


# The SDKs' types


def arguments(annotation: object) -> Iterator[object]:
    """An annotation, and all that it is made of."""
    yield annotation
    if isinstance(annotation, typing_extensions.TypeAliasType):
        yield from arguments(annotation.__value__)
    for argument in typing.get_args(annotation):
        yield from arguments(argument)


def fields_of(annotation: object) -> Iterator[dict[str, object]]:
    """The fields of each TypedDict that an annotation allows."""
    for argument in dict.fromkeys(filter(typing_extensions.is_typeddict, arguments(annotation))):
        yield typing_extensions.get_type_hints(argument)


class Comparison:
    """Compares judgements with the types of an SDK."""

    def __init__(self) -> None:
        self.unjudged: set[str] = set()
        self._found: dict[Object | Kinds, set[str]] = collections.defaultdict(set)
        self._paths: dict[Object | Kinds, str] = {}

    @property
    def obsolete(self) -> set[str]:
        """What is judged, but in none of the types."""
        return {f"{self._paths[shape]}: {name}" for shape, found in self._found.items()
                for name in (shape.kinds if isinstance(shape, Kinds) else shape.fields) if name not in found}

    def add(self, annotation: object, shape: Object | Kinds, path: str) -> None:
        for fields in fields_of(annotation):
            if isinstance(shape, Object):
                self._add_fields(fields, shape, path)
                continue
            names = [name for name in arguments(fields.pop(shape.key)) if isinstance(name, str)]
            for name in names:
                judged = self._look_up(name, shape.kinds, shape, path)
                if isinstance(judged, Object):
                    self._add_fields(fields, judged, f"{path}[{name}]")

    def _add_fields(self, fields: dict[str, object], shape: Object, path: str) -> None:
        for name, annotation in fields.items():
            judged = self._look_up(name, shape.fields, shape, path)
            if isinstance(judged, Nested):
                self.add(annotation, judged.shape, f"{path}.{name}")

    def _look_up(self, name: str, judged: dict, shape: Object | Kinds, path: str) -> object:
        self._paths.setdefault(shape, path)
        self._found[shape].add(name)
        if name not in judged:
            self.unjudged.add(f"{path}: {name}")
        return judged.get(name)


# Requests that show the judgements


@dataclasses.dataclass
class Case:
    #: The fields and kinds that lead to the judgement.
    path: tuple[str, ...]
    judgement: Judgement
    request: dict
    #: The same request without the sample.
    baseline: dict


def cases(request: Object) -> list[Case]:
    """One for each judgement. A shape that occurs in several places is sent in the least nested one."""
    found, seen = [], set()
    waiting: collections.deque[tuple] = collections.deque()

    def add_object(shape: Object, path: tuple[str, ...], wrap: Callable[[dict], dict]) -> None:
        for name, judged in shape.fields.items():
            if isinstance(judged, Nested):
                waiting.append((judged, (*path, name), shape.example, wrap))
            elif not isinstance(judged, Elsewhere):
                for judgement in judged if isinstance(judged, list) else [judged]:
                    baseline = shape.example | judgement.beside
                    sampled = baseline | {name: judgement.sample}
                    found.append(Case((*path, name), judgement, wrap(sampled), wrap(baseline)))

    def add_nested(nested: Nested, path: tuple[str, ...], parent: dict, wrap: Callable[[dict], dict]) -> None:
        def holding(*part: dict) -> dict:
            value = nested.place(*part)
            return wrap(parent if value is None else parent | {path[-1]: value})

        shape = nested.shape
        if shape in seen:
            return
        seen.add(shape)
        if isinstance(shape, Object):
            return add_object(shape, path, holding)
        for kind, judged in shape.kinds.items():
            tag = {shape.key: kind}
            if isinstance(judged, Judgement):
                found.append(Case((*path, f"[{kind}]"), judged, holding(tag | judged.sample), holding()))
            elif isinstance(judged, Object) and judged not in seen:
                seen.add(judged)
                add_object(judged, (*path, f"[{kind}]"), lambda part, tag=tag: holding(tag | part))

    add_object(request, (), lambda body: body)
    while waiting:
        add_nested(*waiting.popleft())
    return found
