"""The federation of a storm: its sites, their servers, and its users."""

from __future__ import annotations

import base64
import hashlib
from dataclasses import dataclass

#: The first site founds the federation, and has no models.
SITES = ("alpha", "beta", "gamma", "delta")


@dataclass(frozen=True)
class Offer:
    """A model at a site."""

    site: str
    model: str
    backend: str
    servers: int
    slots_per_server: int


OFFERS = (
    Offer("beta", "shared", "openai", servers=2, slots_per_server=4),
    Offer("beta", "pooled", "openai", servers=4, slots_per_server=4),
    Offer("gamma", "shared", "openai", servers=1, slots_per_server=4),
    Offer("gamma", "single", "openai", servers=1, slots_per_server=16),
    Offer("delta", "shared", "job", servers=2, slots_per_server=4),
    Offer("delta", "tasks", "globusCompute", servers=1, slots_per_server=4),
)
#: Only storms with shared jobs have these. Each of the two jobs has room for one of them beside its pinned server.
SWAPPED_MODELS = ("red", "green", "blue")
SWAPPED_OFFERS = tuple(Offer("delta", model, "job", servers=1, slots_per_server=4) for model in SWAPPED_MODELS)

OPERATOR = "operator"
#: These send interactive requests, without any limit.
USERS = ("ada", "ben")
BATCH_USER = "bulk"
#: Has a quota that all sites share.
LIMITED_USER = "limited"
REQUESTS_PER_MINUTE = 8
#: What the servers count for any prompt.
PROMPT_TOKENS = 10
#: May send data only to some sites.
RESIDENT_USER = "resident"
RESIDENCY = ("alpha", "beta", "gamma")
#: Sends labelled work, and asks for it at other sites.
DATA_USER = "curator"
#: The length of that user's answers.
DATA_TOKENS = 2
#: Sends hundreds of requests at once, under a quota that lets a part of them run.
QUEUE_USER = "crowd"
QUEUE_USER_CONCURRENCY = 24
ALL_USERS = (OPERATOR, *USERS, BATCH_USER, LIMITED_USER, RESIDENT_USER, DATA_USER, QUEUE_USER)

#: A data label, and the only site that accepts it.
LABEL = "export-controlled"
LABEL_SITE = "beta"
#: A label that keeps data at its entry site. All sites accept it, so that nothing but its path holds the data back.
ON_SITE_LABEL = "phi"
#: The model of a paid service. Only the labelled work asks for it.
PAID_MODEL = "paid"
#: A model group. Only gamma has its first member.
GROUP = "either"
GROUP_MEMBERS = ("single", "shared")

#: Shorter than the defaults, so that they expire within a fault.
FIRST_BYTE_SECONDS = 5
STALL_SECONDS = 10

#: Every prompt, answer and token has one of these. No log may.
PROMPT_MARK = "storm-prompt"
ANSWER_MARK = "storm-word"
TOKEN_MARK = "storm-token"
#: Begins the marks by which labelled work is recognized.
DATA_MARK = "storm-data"


def token_of(user: str) -> str:
    if user == DATA_USER:
        # Only a token that looks random has the same stored objects at all sites.
        return f"{TOKEN_MARK}-{base64.urlsafe_b64encode(hashlib.sha512(user.encode()).digest()[:48]).decode()}"
    return f"{TOKEN_MARK}-of-{user}-0123456789"


def offer_of(site: str, model: str) -> Offer:
    return next(offer for offer in OFFERS + SWAPPED_OFFERS if (offer.site, offer.model) == (site, model))


def sites_of(model: str) -> list[str]:
    return [offer.site for offer in OFFERS + SWAPPED_OFFERS if offer.model == model]


def slots_of_models_at(site: str) -> int:
    """The slots that the models of a site have in the whole federation, without the swapped ones."""
    return sum(offer.servers * offer.slots_per_server for offer in OFFERS if site in sites_of(offer.model))


def answer_word(prompt: str, index: int) -> str:
    """Each token of an answer names its prompt and its position, so that one in a wrong place is recognized."""
    return f"{ANSWER_MARK}:{prompt}:{index}"
