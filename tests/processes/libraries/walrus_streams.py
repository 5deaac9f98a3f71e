"""walrus: what one consumer of a group leaves unacknowledged, another one claims."""

import walrus
from rounds import NODES, rounds

databases = [walrus.Database.from_url(f"redis://{node}") for node in NODES[:2]]
first, second = (it.consumer_group("workers", ["walrus"], consumer=f"c{at}") for at, it in enumerate(databases))
first.create(mkstream=True)
for number in rounds():
    added = databases[0].xadd("walrus", {"number": number})
    assert [it for it, _ in first.walrus.read(block=30_000)] == [added]
    assert not second.walrus.read()
    assert second.walrus.claim(added) == [(added, {b"number": b"%d" % number})]
    assert second.walrus.ack(added) == 1
