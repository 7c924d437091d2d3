import type { OptionTable } from '../base/options/option.ts'

/** Options of cluster membership and gossip. */
export const CLUSTER_OPTIONS = {
  name: {
    type: 'string',
    default: 'flockmq',
    pattern: '^[!-~]{1,64}$',
    allowed: '1 to 64 printable ASCII characters without spaces',
    sentence: 'Cluster name. Nodes with a different cluster name are ignored.',
  },
  host: {
    type: 'string',
    default: '127.0.0.1',
    sentence:
      'Address to listen on for gossip; 0.0.0.0 or :: for all. A non-loopback address requires cluster.secret or rpc.tls.',
  },
  port: {
    type: 'integer',
    default: 7946,
    min: 0,
    max: 65_535,
    sentence: 'UDP and TCP port for gossip; 0 picks a free one.',
  },
  advertise: {
    type: 'string',
    default: null,
    absent: 'cluster.host, or if that is a wildcard, the local address that the other nodes reach',
    sentence:
      'Address at which other nodes reach this one: host, host:port or [ip6]:port. With an IPv6 address and cluster.host 0.0.0.0, every host of 0.0.0.0 is read as ::.',
  },
  seeds: {
    type: 'list',
    default: [],
    reload: 'always',
    sentence:
      'Nodes to join through, each as host:port. A DNS name expands to all its addresses. Without seeds, the node bootstraps a new cluster, unless one contacts it first.',
  },
  expect: {
    type: 'integer',
    default: null,
    absent: 'a node with seeds waits until one of the seeds belongs to a cluster, and then joins it',
    min: 1,
    max: 256,
    unit: 'count',
    sentence:
      'Number of nodes that bootstrap a new cluster together, once they all see each other. Set the same value on each.',
  },
  secret: {
    type: 'list',
    default: [],
    secret: true,
    sentence:
      'Shared secrets that encrypt and authenticate gossip and RPC between nodes. The first one encrypts and all of them decrypt, so a secret can be rotated node by node.',
  },
  insecure: {
    type: 'boolean',
    default: false,
    sentence:
      'Allows a non-loopback address without a secret or TLS. Any host that reaches the port can then join the cluster.',
  },
} as const satisfies OptionTable

/** Options of the RPC port between nodes. */
export const RPC_OPTIONS = {
  host: { type: 'string', default: null, absent: 'cluster.host', sentence: 'Address to listen on for RPC.' },
  port: { type: 'integer', default: 7947, min: 0, max: 65_535, sentence: 'TCP port (gRPC); 0 picks a free one.' },
  advertise: {
    type: 'string',
    default: null,
    absent: 'rpc.port at rpc.host, or if that is cluster.host or a wildcard, at the advertised gossip host',
    pattern: '^(?!\\d+$)[!-~]{1,128}$',
    allowed: 'host, host:port or [ip6]:port, in at most 128 characters',
    sentence: 'Address at which other nodes reach the RPC port, if a port mapping changes it.',
  },
  encryption: {
    type: 'choice',
    default: 'auto',
    choices: ['auto', 'mixed', 'off'],
    sentence:
      "'auto' requires rpc.tls if it is set, and otherwise encrypts links between hosts with cluster.secret. 'mixed' also admits nodes and clients without rpc.tls, while a cluster changes over. 'off' does not encrypt with the secret, and accepts gRPC tokens in clear text despite api.tls, as in a service mesh.",
  },
  tls: {
    type: 'group',
    reload: 'if-set',
    sentence: 'Mutual TLS between nodes. Set all three files, or none. Changed files are reloaded without a restart.',
    options: {
      cert: {
        type: 'string',
        path: true,
        default: null,
        absent: 'no certificates',
        sentence: 'PEM file: certificate chain of this node.',
      },
      key: { type: 'string', path: true, default: null, absent: 'no certificates', sentence: 'PEM file: private key.' },
      ca: {
        type: 'string',
        path: true,
        default: null,
        absent: 'no certificates',
        sentence: 'PEM file: CA certificates that sign node certificates.',
      },
    },
  },
} as const satisfies OptionTable
