// The cluster clients of node-redis and ioredis on two groups. Arguments: a port, and the number of keys.
const assert = require('node:assert');
const { createCluster } = require('redis');
const { Cluster } = require('ioredis');

const LIBRARY = "#!lua name=js\nredis.register_function('js', function() return 1 end)";
const [port, count] = process.argv.slice(2).map(Number);

async function nodeRedis() {
  const rootNodes = [{ url: `redis://127.0.0.1:${port}` }];
  const client = await createCluster({ rootNodes, defaults: { name: 'slot-aware' } }).connect();
  // It sends each of these to all masters at once.
  assert.equal(await client.functionLoad(LIBRARY), 'js');
  await assert.rejects(client.functionLoad(LIBRARY), /already exists/);
  await client.functionDelete('js');
  assert.equal(await client.dbSize(), count);
  const keys = [];
  let cursor = '0';
  do {
    const page = await client.scan(cursor);
    keys.push(...page.keys);
    cursor = page.cursor;
  } while (cursor !== '0');
  assert.deepEqual([keys.length, new Set(keys).size], [count, count]);
  await client.close();
}

async function ioredis() {
  const client = new Cluster([{ host: '127.0.0.1', port }], { redisOptions: { connectionName: 'slot-aware' } });
  assert.equal(await client.get('key:1'), 'key:1');
  const sizes = await Promise.all(client.nodes('master').map((node) => node.dbsize()));
  assert.equal(sizes[0] + sizes[1], count);

  const slot = await client.cluster('KEYSLOT', 'key:1');
  const before = client.slots[slot][0];
  await client.nodes('master')[0].call('SLOTS', 'MOVE', slot, before.endsWith(`:${port}`) ? 2 : 1);
  while (client.slots[slot][0] === before) {
    assert.equal(await client.get('key:1'), 'key:1');
  }
  client.disconnect();
}

nodeRedis().then(ioredis);
