"""Django's own cache backend: what is stored through one node is read and counted through the other."""

from django.conf import settings
from django.core.cache import caches
from rounds import NODES, rounds

BACKEND = "django.core.cache.backends.redis.RedisCache"
settings.configure(CACHES={node: {"BACKEND": BACKEND, "LOCATION": f"redis://{node}/4"} for node in NODES})
first, second = (caches[node] for node in NODES)

first.set("visits", 0)
for number in rounds():
    pages = {f"page:{number}": {"number": number}, "latest": number}
    first.set_many(pages)
    assert second.get_many(pages) == pages
    assert not second.add("latest", "other")
    assert second.incr("visits") == number + 1
    assert second.delete(f"page:{number}")
    assert first.get(f"page:{number}") is None
