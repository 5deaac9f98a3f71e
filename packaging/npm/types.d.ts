/// <reference lib="esnext.disposable" />

export interface ClusterOptions {
    /** The number of nodes, 1 to 9. The default is 1, and a failover needs 3. */
    nodes?: number;
    /** Flags of `nodesync` for each node, such as `['--maxmemory', '64mb']`. */
    flags?: readonly string[];
    /** The password of the nodes. The URLs contain it. */
    password?: string;
}

/** Each method resolves once all running nodes serve, if these are a majority. */
export interface Cluster extends AsyncDisposable {
    readonly host: string;
    /** The port of the first node. In a cluster it never leads, so it survives `killLeader`. */
    readonly port: number;
    /** The Redis URL of the first node. */
    readonly url: string;
    /** The ports of all nodes, in ascending order. */
    readonly ports: readonly number[];
    /** The Redis URLs of all nodes. The last running node leads. */
    readonly urls: readonly string[];
    /** The ports of the nodes that run. */
    readonly running: readonly number[];
    /** The port of the leader, or null without a majority. */
    readonly leader: number | null;
    /** The directory with the data and the log of each node. */
    readonly dir: string;
    /** Kills the leader with SIGKILL, and returns its port. */
    killLeader(): Promise<number>;
    /** Kills a node with SIGKILL. */
    kill(port: number): Promise<void>;
    /** Starts a killed node again, with its port and its data. */
    restart(port: number): Promise<void>;
    /** Ends the nodes and deletes their data. Further calls do nothing. */
    stop(): Promise<void>;
}

/** Starts empty nodes on free ports of 127.0.0.1. They end with `stop`, or with this process. */
export function startCluster(options?: ClusterOptions): Promise<Cluster>;
