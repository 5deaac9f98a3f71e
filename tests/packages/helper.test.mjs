// The installed npm package. `packaging/test_packages.sh` runs this.
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { test } from 'node:test';
import { Redis } from 'ioredis';
import { startCluster } from 'nodesync';

test('concurrent requests take effect in order, and the data survives', async (t) => {
    const cluster = await startCluster({ nodes: 3, flags: ['--databases', '2'], password: '-p@ss/ wörd%41' });
    const client = new Redis(cluster.url);
    t.after(() => client.disconnect());
    t.after(cluster.stop);
    const [first, second, third] = cluster.ports;
    await client.set('order', 'paid');
    await assert.rejects(client.copy('order', 'copy', 'DB', 2), /out of range/);
    assert.deepEqual(await Promise.all([cluster.killLeader(), cluster.killLeader()]), [third, second]);
    assert.deepEqual([cluster.leader, cluster.running], [null, [first]]);
    await cluster.restart(third);
    assert.equal(cluster.leader, third);
    assert.equal(await client.get('order'), 'paid');
});

test('mistakes are named, and a stop deletes the data', async () => {
    await assert.rejects(startCluster({ flags: ['--no-such-flag'] }), /no-such-flag/);
    await assert.rejects(startCluster({ node: 3 }), TypeError);
    await assert.rejects(startCluster(3), TypeError);
    const cluster = await startCluster();
    await cluster.kill(cluster.port);
    await assert.rejects(cluster.kill(cluster.port), /does not run/);
    assert(existsSync(cluster.dir));
    await cluster[Symbol.asyncDispose]();
    assert(!existsSync(cluster.dir));
    await cluster.stop();
    await assert.rejects(cluster.killLeader(), /has stopped/);
});
