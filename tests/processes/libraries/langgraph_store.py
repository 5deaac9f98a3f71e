"""LangGraph's store: a memory that is put through one node is found through the other, by key and by meaning."""

from embedding import DIMENSIONS, KEPT, fact, kept, question
from langchain_embedding import WordEmbeddings
from langgraph.store.redis import RedisStore
from redis import Redis
from rounds import NODES, rounds

ANN, BOB = ("memories", "ann"), ("memories", "bob")


def connect(node):
    index = {"dims": DIMENSIONS, "embed": WordEmbeddings(), "fields": ["text"]}
    # LangGraph.js shares the cluster, and has other schemas under the default names.
    store = RedisStore(Redis.from_url(f"redis://{node}"), index=index, store_prefix="py-store", vector_prefix="py-vec")
    store.setup()
    return store


first, second = (connect(node) for node in NODES)

for number in rounds():
    key, value = f"note-{number}", {"text": fact(number), "number": number}
    first.put(ANN, key, value)
    first.put(BOB, "latest", {"text": question(number)})
    first.delete(ANN, f"note-{number - KEPT}")

    # Even `get` is a query.
    assert second.get(ANN, key).value == value
    assert second.get(BOB, "latest").value == {"text": question(number)}
    assert second.get(ANN, f"note-{number - KEPT}") is None
    # These namespaces are stop words, and hold nothing.
    assert second.get(("will",), key) is None
    assert second.get(("it",), "latest") is None
    assert sorted(item.value["number"] for item in second.search(ANN)) == kept(number)
    # Bob's memory is nearer, but in another namespace.
    assert [item.key for item in second.search(ANN, query=question(number), limit=1)] == [key]
    assert sorted(second.list_namespaces()) == [ANN, BOB]
