// Temporary NodeSync clusters for tests. The command `nodesync fixture` owns the nodes.
'use strict';
const { spawn } = require('node:child_process');
const { createInterface } = require('node:readline');
const { findProgram } = require('./program');

const HOST = '127.0.0.1';

/** @typedef {{ports: number[], running: number[], leader: number | null, dir: string, node?: number}} State */

/** The process of `nodesync fixture`, which answers each request with a line of JSON. */
class Fixture {
    #child;
    #lines;
    #closed;
    #errors = '';
    #waiting = 0;

    /**
     * @param {string[]} args
     * @param {string} password
     */
    constructor(args, password) {
        // Other users of the machine can read a command line.
        const env = { ...process.env, NODESYNC_FIXTURE_PASSWORD: password };
        // If our whole process group is killed, this process must survive to end the nodes.
        this.#child = spawn(findProgram(), ['fixture', ...args], { detached: true, env });
        this.#closed = new Promise((resolve) => this.#child.on('close', resolve));
        this.#child.on('error', (error) => (this.#errors += error.message));
        this.#child.stderr.setEncoding('utf8').on('data', (text) => (this.#errors += text));
        // A write fails only after the process has ended, which `receive` reports.
        this.#child.stdin.on('error', () => {});
        this.#lines = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]();
    }

    /** @param {string} request */
    send(request) {
        this.#child.stdin.write(`${request}\n`);
    }

    /** @returns {Promise<State>} */
    async receive() {
        const line = await this.#waitFor(this.#lines.next());
        if (line.done) {
            await this.stop();
            throw new Error(this.#errors.trim() || 'the cluster has stopped');
        }
        const reply = JSON.parse(line.value);
        if (reply.error) throw new Error(reply.error);
        return reply;
    }

    async stop() {
        this.#child.kill();
        await this.#waitFor(this.#closed);
    }

    /**
     * Keeps Node.js alive only during a wait, so that a test that fails before `stop` does not hang.
     * @template T
     * @param {Promise<T>} promise
     */
    async #waitFor(promise) {
        const pipes = /** @type {import('node:net').Socket[]} */ ([this.#child.stdout, this.#child.stderr]);
        const handles = [this.#child, ...pipes.filter((pipe) => !pipe.destroyed)];
        if (this.#waiting++ === 0) handles.forEach((handle) => handle.ref());
        try {
            return await promise;
        } finally {
            if (--this.#waiting === 0) handles.forEach((handle) => handle.unref());
        }
    }
}

/** @type {typeof import('./types').startCluster} */
async function startCluster(options = {}) {
    const { nodes = 1, flags = [], password = '', ...unknown } = options;
    if (typeof options !== 'object' || Object.keys(unknown).length > 0 || !Array.isArray(flags)) {
        throw new TypeError('expected { nodes?: number, flags?: string[], password?: string }');
    }
    const fixture = new Fixture([`--nodes=${nodes}`, '--', ...flags], password);
    const state = await fixture.receive();
    const login = password ? `:${encodeURIComponent(password)}@` : '';
    const urls = state.ports.map((port) => `redis://${login}${HOST}:${port}`);

    /**
     * @param {string} request
     * @returns {Promise<number>} the port of the node that was killed or started
     */
    async function change(request) {
        fixture.send(request);
        const { node, ...after } = await fixture.receive();
        Object.assign(cluster, after);
        return Number(node);
    }

    /** @type {import('./types').Cluster} */
    const cluster = {
        ...state,
        host: HOST,
        port: state.ports[0],
        url: urls[0],
        urls,
        killLeader: () => change('kill leader'),
        async kill(port) {
            await change(`kill ${Number(port)}`);
        },
        async restart(port) {
            await change(`start ${Number(port)}`);
        },
        async stop() {
            await fixture.stop();
            Object.assign(cluster, { running: [], leader: null });
        },
        [Symbol.asyncDispose]: () => cluster.stop(),
    };
    return cluster;
}

module.exports = { startCluster };
